import assert from "node:assert/strict";
import { cp, mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

export function isNextExample(name: string): boolean {
  return name.startsWith("app/") || name === "proxy.js";
}

/**
 * Writes the examples from docs/use/node.md and README.md to an empty directory, along with the built package. Returns
 * their names.
 */
export async function writeExamples(folder: string, include: (name: string) => boolean): Promise<string[]> {
  await createProject(folder);
  const pages = await Promise.all(["../../docs/use/node.md", "README.md"].map((page) => readFile(page, "utf8")));
  const examples = pages.flatMap(extractExamples).filter(([name]) => include(name));
  for (const [name, text] of examples) {
    await mkdir(dirname(join(folder, name)), { recursive: true });
    await writeFile(join(folder, name), text);
  }
  return examples.map(([name]) => name);
}

/** Replaces a directory with an empty project in which the built package is installed. */
export async function createProject(folder: string): Promise<void> {
  await rm(folder, { recursive: true, force: true });
  const installed = join(folder, "node_modules/curfew");
  await cp("package.json", join(installed, "package.json"));
  await cp("dist", join(installed, "dist"), { recursive: true });
  await writeFile(join(folder, "package.json"), '{ "type": "module" }');
}

/** The example from docs/use/verifiers.md, which expects a `jwt` variable. */
export async function verifierExample(): Promise<string> {
  const [example] = codeBlocks(await readFile("../../docs/use/verifiers.md", "utf8"));
  assert.ok(example !== undefined, "the page has no program for Node");
  return example;
}

/** Returns the code blocks that import Curfew. Each must start with a comment that contains its file name. */
function extractExamples(page: string): [name: string, text: string][] {
  const examples = codeBlocks(page).filter((text) => text.includes('"curfew'));
  return examples.map((text) => {
    const name = /^\/\/ (\S+\.[jt]s)\n/.exec(text)?.[1];
    assert.ok(name !== undefined, `the first line names no file: ${text}`);
    return [name, text];
  });
}

function codeBlocks(page: string): string[] {
  return [...page.matchAll(/^(?:```js\n|```ts\n)([^]*?)^```$/gm)].map(([, text = ""]) => text);
}

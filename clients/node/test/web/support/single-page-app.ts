import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { freePorts } from "../../../src/testing/node.js";
import { type Cluster, waitUntil } from "../../support/cluster.js";
import { createProject } from "./examples.js";

export interface Example {
  readonly url: string;
  readonly stop: () => void;
}

/** Runs clients/examples/single-page-app, after checking that the manual shows the same code. */
export async function startExample(folder: string, cluster: Cluster): Promise<Example> {
  await createProject(folder);
  const manual = await readFile("../../docs/use/single-page-apps.md", "utf8");
  for (const [name, fence] of Object.entries({ "server.mjs": "```js\n", "index.html": "```html\n" })) {
    const source = await readFile(join("../examples/single-page-app", name), "utf8");
    assert.ok(manual.includes(fence + source + "```"), `the manual's copy of ${name} differs from the example`);
    await writeFile(join(folder, name), source);
  }
  const [port = 0] = await freePorts(1);
  const env = { ...process.env, ...cluster.nodes[0]?.environment, PORT: String(port) };
  const child = spawn(process.execPath, ["server.mjs"], { cwd: folder, env, stdio: ["ignore", "ignore", "inherit"] });
  const url = `http://127.0.0.1:${port}`;
  try {
    await waitUntil("the example responds", async () => (await fetch(url).catch(() => null)) !== null, 60_000);
  } catch (error) {
    child.kill();
    throw error;
  }
  return { url, stop: () => child.kill() };
}

/** Zeroes a refresh token's timestamp, so that it is old enough to rotate. */
export function backdated(token: string): string {
  return `cft_${Buffer.from(token.slice("cft_".length), "base64url").fill(0, 64).toString("base64url")}`;
}

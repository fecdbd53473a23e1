import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { cp, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { build } from "esbuild";

interface Manifest {
  name: string;
  version: string;
  license: string;
  exports: Record<string, unknown>;
  devDependencies: Record<string, string>;
}

const run = promisify(execFile);
const ROOT = "../../package.json";

function read(path: string): unknown {
  return JSON.parse(readFileSync(path, "utf8"));
}

test(
  "the root package.json matches this package's manifest",
  { skip: existsSync(ROOT) ? false : "the package is not in its repository" },
  () => {
    const root = read(ROOT) as Manifest;
    const manifest = read("package.json") as Manifest;
    assert.deepEqual([root.name, root.version, root.license], [manifest.name, manifest.version, manifest.license]);
    assert.deepEqual(root.devDependencies, {
      "@types/node": manifest.devDependencies["@types/node"],
      // The package's own `typescript` is the older version whose API ESLint needs.
      typescript: manifest.devDependencies["@typescript/native"]?.replace("npm:typescript@", ""),
    });
    for (const [path, target] of Object.entries(manifest.exports)) {
      if (typeof target === "string") continue;
      assert.equal(
        JSON.stringify(root.exports[path]).replaceAll("./clients/node/", "./"),
        JSON.stringify(target),
        path,
      );
    }
  },
);

test("the packed package works in another project", async () => {
  const folder = await mkdtemp(join(tmpdir(), "curfew-package-"));
  try {
    // Pack a copy without the `prepare` script, which would rebuild `dist` while other tests read it.
    const source = join(folder, "source");
    await cp(".", source, { recursive: true, filter: (path) => !/^(?:node_modules|build)$/.test(path) });
    await writeFile(join(source, "package.json"), JSON.stringify({ ...(read("package.json") as object), scripts: {} }));
    const { stdout } = await run("npm", ["pack", "--json", "--pack-destination", folder], { cwd: source });
    const [packed] = JSON.parse(stdout.slice(stdout.indexOf("[\n"))) as {
      filename: string;
      files: { path: string }[];
    }[];
    assert.ok(packed);
    assert.deepEqual(
      packed.files
        .map(({ path }) => path)
        .filter((path) => !/^(dist\/|README\.md$|LICENSE$|package\.json$)/.test(path)),
      [],
    );
    await writeFile(join(folder, "package.json"), '{"type":"module"}');
    await run("npm", ["install", "--offline", "--no-audit", "--legacy-peer-deps", packed.filename], { cwd: folder });
    const program = `
      import { Client, Verifier, LoginRequired } from "curfew";
      import { createRequire } from "node:module";
      import * as web from "curfew/web";
      import * as express from "curfew/express";
      import * as fastify from "curfew/fastify";
      const settings = { apiKey: "cfk_1", nodes: "http://127.0.0.1:1" };
      new Client(settings);
      new Verifier(settings);
      const required = createRequire(import.meta.url)("curfew");
      if (required.LoginRequired !== LoginRequired) throw new Error("import and require give two copies");
      console.log([LoginRequired, ...[web, express, fastify].map((part) => Object.keys(part)[0])].length);`;
    await writeFile(join(folder, "program.js"), program);
    // The script exits on its own, because a verifier does not keep its process alive.
    const result = await run(process.execPath, ["program.js"], { cwd: folder, timeout: 20_000 });
    assert.equal(result.stdout, "4\n");
    const bundled =
      'import { Sessions } from "curfew/web"; new Sessions({ apiKey: "cfk_1", nodes: "https://127.0.0.1:1" }).close();';
    await build({
      stdin: { contents: bundled, resolveDir: folder },
      bundle: true,
      platform: "node",
      format: "esm",
      outfile: join(folder, "bundle.js"),
    });
    await run(process.execPath, ["bundle.js"], { cwd: folder });
  } finally {
    await rm(folder, { recursive: true });
  }
});

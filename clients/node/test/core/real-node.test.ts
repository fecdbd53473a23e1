import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { Client } from "../../src/index.js";
import { cluster, startNode } from "../../src/testing.js";
import { missingBinary, binary, waitUntil } from "../support/cluster.js";

const folder = mkdtempSync(join(tmpdir(), "curfew-real-node-"));
const temporary = (process.env.TMPDIR = join(folder, "temporary"));
mkdirSync(temporary);
after(() => {
  rmSync(folder, { recursive: true });
});

async function isCleanedUp(url: string): Promise<boolean> {
  return (await fetch(url).catch(() => null)) === null && readdirSync(temporary).length === 0;
}

function write(name: string, text: string): string {
  const path = join(folder, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text, { mode: 0o755 });
  return path;
}

test("a real node replaces the fake cluster and cleans up when stopped", { skip: missingBinary }, async () => {
  const earlier = new Client();
  process.env.CURFEW_CONFIG = "of-the-developer.toml";
  const node = await startNode({ program: binary, redis: true });
  const client = new Client({ nodes: node.url, apiKey: node.apiKey });
  await client.start({ user_id: "real" });
  await earlier.start({ user_id: "earlier" });
  const { port, password } = new URL(node.environment.REDIS_URL ?? "");
  const redis = connect(Number(port), "127.0.0.1");
  redis.write(`*2\r\n$4\r\nAUTH\r\n$${password.length}\r\n${password}\r\n`);
  assert.equal(String((await once(redis, "data"))[0]), "+OK\r\n");
  redis.destroy();
  const { REDIS_SENTINELS = "", REDIS_SENTINEL_NAME = "" } = node.environment;
  const sentinel = connect(Number(REDIS_SENTINELS.split(":")[1]), "127.0.0.1");
  sentinel.write(
    `*3\r\n$8\r\nSENTINEL\r\n$23\r\nget-master-addr-by-name\r\n$${REDIS_SENTINEL_NAME.length}\r\n${REDIS_SENTINEL_NAME}\r\n`,
  );
  assert.ok(String((await once(sentinel, "data"))[0]).endsWith(`\r\n${port}\r\n`));
  sentinel.destroy();
  client.close();
  await node.stop();
  assert.ok(await isCleanedUp(node.url));
  await new Client().start({ user_id: "later" });
  assert.deepEqual(
    cluster.sessions().map((session) => session.user_id),
    ["earlier", "later"],
  );
});

test("a node's environment overrides every variable of a real cluster", { skip: missingBinary }, async (t) => {
  const page = readFileSync(join(__dirname, "../../../../../docs/use/applications.md"), "utf8");
  const names = ["CURFEW_KEY_FILE", ...(page.match(/(?<=`)(CURFEW|REDIS)_\w+/g) ?? [])];
  const node = await startNode({ program: binary, settings: { CURFEW__CLUSTER__DEFAULT_AUDIENCE: "tests" } });
  t.after(() => node.stop());
  assert.deepEqual(new Set(Object.keys(node.environment)), new Set(names));
  const code = `
    const { Client, Verifier } = require(process.argv[1]);
    const verifier = new Verifier();
    Promise.all([new Client().start({ user_id: "ada" }), verifier.ready()]).then(async ([{ session_jwt }]) => {
      console.log((await verifier.verify(session_jwt)).userId, Object.values(process.env).includes("real"));
      process.exit();
    });`;
  const file = write("shop.env", names.map((name) => `${name}=real\n`).join(""));
  const command = [`--env-file=${file}`, "-e", code, require.resolve("../../src/index.js")];
  assert.equal(execFileSync(process.execPath, command, { env: node.environment, encoding: "utf8" }), "ada false\n");
});

for (const scenario of ["is killed", "forgets to stop it"]) {
  test(`a node exits if its parent process ${scenario}`, { skip: missingBinary }, async () => {
    const code =
      "require(process.argv[1]).startNode().then((node) => { console.log(node.url); process.stdin.resume(); })";
    const env = { ...process.env, CURFEW_BIN: binary };
    const child = spawn(process.execPath, ["-e", code, require.resolve("../../src/testing.js")], {
      env,
      stdio: ["pipe", "pipe", "inherit"],
    });
    const url = String((await once(child.stdout, "data"))[0]).trim();
    assert.ok((await fetch(`${url}/readyz`)).ok);
    if (scenario === "is killed") child.kill("SIGKILL");
    else child.stdin.end();
    await waitUntil("the node and its folder are gone", () => isCleanedUp(url));
  });
}

test("the binary is located in the documented order", async () => {
  const fakeBinary = (path: string, output: string): string => write(path, `#!/bin/sh\necho ${output}\nexit 7\n`);
  const assertRuns = (name: string, options = {}): Promise<void> =>
    assert.rejects(startNode(options), new RegExp(`exited with status 7. Its log:\n${name}`));
  const path = process.env.PATH ?? "";
  process.chdir(folder);
  delete process.env.CURFEW_BIN;
  process.env.PATH = "";
  await assert.rejects(startNode(), /npm install --save-dev \.\/curfew-server-\w+-\w+-\*\.tgz/);
  process.env.PATH = `${dirname(fakeBinary("bin/curfew", "path"))}:${path}`;
  await assertRuns("path");
  for (const name of ["curfew-server", `curfew-server-${process.platform}-${process.arch}`]) {
    write(
      `${name}/node_modules/${name}/index.js`,
      `exports.findProgram = () => ${JSON.stringify(fakeBinary(`${name}/curfew`, name))};`,
    );
    process.chdir(join(folder, name));
    await assertRuns(name);
  }
  process.env.CURFEW_BIN = join(folder, "variable");
  await assert.rejects(startNode(), /CURFEW_BIN is not an executable/);
  fakeBinary("variable", "variable");
  await assertRuns("variable");
  await assertRuns("option", { program: fakeBinary("option", "option") });
  await assert.rejects(startNode({ program: write("damaged", "#!/missing\n") }), /ENOENT/);
  assert.deepEqual(readdirSync(temporary), []);
});

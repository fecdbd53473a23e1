/** Runs the function in docs/use/serverless.md in a separate process. */
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { build } from "esbuild";
import { freePorts } from "../../src/testing/node.js";
import { type Cluster, waitUntil } from "../support/cluster.js";
import { Browser } from "../web/support/browser.js";
import { createProject } from "../web/support/examples.js";

export interface Runtime {
  readonly name: string;
  readonly command: string;
  readonly args: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  /** Returns the files that serve `function.js`, or its bundle `bundle.js`, on a port. */
  readonly files: (port: number) => Record<string, string>;
}

export async function startFunction(
  context: TestContext,
  { name, command, args, env, files }: Runtime,
): Promise<{ browser: Browser; child: ChildProcess }> {
  const cwd = `build/function-${name}`;
  await createProject(cwd);
  const source = /```js\n([^]*?)```/.exec(await readFile("../../docs/use/serverless.md", "utf8"))?.[1] ?? "";
  const [port = 0] = await freePorts(1);
  for (const [file, text] of Object.entries({ "function.js": source, ...files(port) }))
    await writeFile(join(cwd, file), text);
  await build({
    entryPoints: [join(cwd, "function.js")],
    outfile: join(cwd, "bundle.js"),
    bundle: true,
    format: "esm",
    platform: "node",
  });
  const child = spawn(command, args, { cwd, env: { ...process.env, ...env }, stdio: ["ignore", "ignore", "inherit"] });
  context.after(() => child.kill("SIGKILL"));
  const browser = new Browser(`http://127.0.0.1:${port}`);
  await waitUntil(
    "the function responds",
    async () => {
      assert.equal(child.exitCode, null);
      return (await browser.get("/").catch(() => null)) !== null;
    },
    60_000,
  );
  return { browser, child };
}

/** Checks logins, concurrent requests, invalid JWTs, and a revocation while the process is frozen. */
export async function checkFunction(context: TestContext, cluster: Cluster, runtime: Runtime): Promise<void> {
  const { browser, child } = await startFunction(context, runtime);
  const verdict = async (credential: string): Promise<string> => {
    const { code, text } = await new Browser(browser.origin).get("/", { authorization: `Bearer ${credential}` });
    return code ?? text;
  };
  assert.equal((await browser.post("/login")).text, "Hello ada");
  assert.equal((await browser.get("/")).text, "Hello ada");

  const { session, session_jwt: jwt, session_token: token } = await cluster.client.start({ user_id: "bob" });
  assert.deepEqual(
    new Set(await Promise.all([jwt, jwt, jwt, token, token, token].map(verdict))),
    new Set(["Hello bob"]),
  );
  const other = await cluster.client.start({ user_id: "bob", audience: ["billing"] });
  assert.equal(await verdict(other.session_jwt), "token_missing");
  assert.equal(await verdict(jwt.replace(/[^.]+$/, other.session_jwt.split(".")[2] ?? "")), "token_invalid");
  await cluster.client.change(session.session_id, { claims: { role: "guest" }, apply: "now" });
  assert.equal(await verdict(jwt), "session_changed");

  child.kill("SIGSTOP");
  const { confirmed } = await cluster.revoke({ user_id: "ada" });
  child.kill("SIGCONT");
  assert.deepEqual(
    confirmed?.waited_for.filter(({ api_key }) => api_key != null),
    [],
  );
  assert.equal((await browser.get("/")).code, "session_revoked");
}

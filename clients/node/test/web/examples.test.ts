/** Runs the examples in docs/use/node.md and README.md verbatim. */
import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { cp, readFile, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { after, before, describe, test } from "node:test";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { WebSocket } from "ws";
import { freePorts } from "../../src/testing/node.js";
import { Cluster, missingBinary, binary, waitUntil } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { isNextExample, verifierExample, writeExamples } from "./support/examples.js";

const FOLDER = resolve("build/page");
const exec = promisify(execFile);
const tested = new Set<string>();

describe("documentation examples", { skip: missingBinary, timeout: 120_000 }, () => {
  let cluster: Cluster;
  let examples: string[];
  const processes = new Set<ChildProcess>();

  before(async () => {
    examples = await writeExamples(FOLDER, (name) => !isNextExample(name));
    cluster = await Cluster.start();
  });
  after(async () => {
    for (const child of processes) child.kill();
    await cluster.stop();
  });

  function run(name: string, env: Record<string, string> = {}): ChildProcess {
    tested.add(name);
    const settings = { CURFEW_URL: cluster.urls[0] ?? "", CURFEW_API_KEY: cluster.apiKey, ...env };
    const child = spawn(process.execPath, [join(FOLDER, name)], {
      env: { ...process.env, ...settings },
      stdio: ["ignore", "pipe", "inherit"],
    });
    processes.add(child);
    return child;
  }

  /** Starts a server and waits until it responds. */
  async function serve(name: string): Promise<Browser> {
    const [port = 0] = await freePorts(1);
    run(name, { PORT: String(port) });
    const browser = new Browser(`http://127.0.0.1:${port}`);
    await waitUntil("the server answers", async () => (await browser.get("/").catch(() => null)) !== null);
    return browser;
  }

  describe("servers", { concurrency: 3 }, () => {
    for (const name of ["shop.js", "fastify-shop.js"]) {
      test(name, async () => {
        const browser = await serve(name);
        assert.equal((await browser.get("/account")).status, 401);
        assert.equal((await browser.post("/login")).headers.location, "/account");
        assert.equal((await browser.get("/account")).text, "Hello ada");
        assert.equal((await browser.post("/logout")).headers.location, "/");
        assert.equal((await browser.get("/account")).status, 401);
      });
    }

    for (const name of ["koa-shop.js", "hono-shop.js"]) {
      test(name, async () => {
        const browser = await serve(name);
        assert.equal((await browser.get("/")).text, "Hello visitor");
        await browser.post("/login");
        assert.equal((await browser.get("/")).text, "Hello ada");
      });
    }

    test("cart-shop.js", async () => {
      const browser = await serve("cart-shop.js");
      await browser.post("/cart/tea");
      assert.equal((await browser.get("/admin")).headers.location, "/login");
      assert.equal((await browser.post("/login")).headers.location, "/admin");
      assert.equal((await browser.get("/admin")).status, 200);
      await browser.post("/cart/milk");
      assert.equal((await browser.get("/")).text, '{"cart":["tea","milk"]}');
      await browser.post("/logout");
      assert.equal((await browser.get("/")).text, '{"flash":"Goodbye"}');
      assert.equal((await browser.get("/")).text, "{}");
    });

    test("payments.js", async () => {
      const browser = await serve("payments.js");
      await browser.post("/login");
      assert.equal((await browser.post("/pay")).code, "reauthentication_required");
      await browser.post("/code");
      assert.equal((await browser.post("/pay")).text, "paid");
    });

    test("nest-shop.ts works as CommonJS", async () => {
      tested.add("nest-shop.ts");
      await cp(join(FOLDER, "nest-shop.ts"), join(FOLDER, "nest-shop.cts"));
      const options =
        "--ignoreConfig --strict --skipLibCheck --experimentalDecorators --emitDecoratorMetadata --target es2022 --module nodenext --types node";
      await exec(
        process.execPath,
        [resolve("node_modules/@typescript/native/bin/tsc"), ...options.split(" "), "nest-shop.cts"],
        { cwd: FOLDER },
      );
      const browser = await serve("nest-shop.cjs");
      assert.equal((await browser.get("/account")).code, "token_missing");
      await browser.post("/login");
      assert.equal((await browser.get("/account")).text, "Hello ada");
    });
  });

  test("chat.js", async () => {
    const browser = await serve("chat.js");
    await browser.post("/");
    const cookie = `session=${browser.cookies.get("session") ?? ""}`;
    const socket = new WebSocket(browser.origin.replace("http", "ws"), { headers: { cookie } });
    const code = new Promise((resolve) => socket.on("close", resolve));
    const hello = await new Promise((resolve) => socket.on("message", resolve));
    assert.equal(String(hello), "Hello ada");
    await cluster.revoke({ user_id: "ada" });
    assert.equal(await code, 4401);
  });

  test("src/hooks.server.js", async () => {
    tested.add("src/hooks.server.js");
    Object.assign(process.env, { CURFEW_URL: cluster.urls[0], CURFEW_API_KEY: cluster.apiKey });
    const hooks = (await import(pathToFileURL(join(FOLDER, "src/hooks.server.js")).href)) as {
      init(): void;
      handle(input: object): Promise<Response>;
    };
    hooks.init();
    const { session_token } = await cluster.client.start({ user_id: "ada" });
    const request = new Request("http://localhost/", { headers: { cookie: `session=${session_token}` } });
    const locals: { curfew?: { userId: string } } = {};
    const response = await hooks.handle({
      event: { request, locals },
      resolve: () => new Response(locals.curfew?.userId),
    });
    assert.equal(await response.text(), "ada");
  });

  test("the fake cluster works in Vitest and Jest", async () => {
    tested.add("shop.test.js");
    await cp("test/runners", FOLDER, { recursive: true });
    const options = { cwd: FOLDER, env: { PATH: process.env.PATH } };
    await exec(
      process.execPath,
      [resolve("node_modules/vitest/vitest.mjs"), "run", "--root", FOLDER, "shop.test.js"],
      options,
    );
    await exec(process.execPath, [resolve("node_modules/jest/bin/jest.js"), "--runInBand", "jest.test.cjs"], options);
  });

  test("real-node.test.js passes in Vitest", async () => {
    tested.add("real-node.test.js");
    await cp("test/runners", FOLDER, { recursive: true });
    const options = { cwd: FOLDER, env: { PATH: process.env.PATH, CURFEW_BIN: binary } };
    await exec(
      process.execPath,
      [resolve("node_modules/vitest/vitest.mjs"), "run", "--root", FOLDER, "real-node.test.js"],
      options,
    );
  });

  test("verify.js and support.js", async () => {
    const { session_jwt } = await cluster.client.start({ user_id: "eve" });
    assert.equal(await output(run("verify.js", { JWT: session_jwt })), "eve curfew\n");
    assert.match(await output(run("support.js")), /^ses_.*\n[^]*ended, also ses_/);
  });

  test("Express needs at most ten lines", async () => {
    const lines = (await readFile(join(FOLDER, "shop.js"), "utf8")).split("\n");
    assert.ok(lines.filter((line) => /curfew|requireLogin/.test(line)).length <= 10);
  });

  test("the example in docs/use/verifiers.md verifies a JWT", async () => {
    const { session_jwt } = await cluster.client.start({ user_id: "eve" });
    await writeFile(join(FOLDER, "service.js"), `const jwt = process.env.JWT;\n${await verifierExample()}`);
    assert.equal(await output(run("service.js", { JWT: session_jwt })), "hello eve\n");
  });

  test("every example has a test", () => {
    assert.deepEqual(
      examples.filter((name) => !tested.has(name)),
      [],
    );
  });
});

async function output(child: ChildProcess): Promise<string> {
  let text = "";
  child.stdout?.on("data", (chunk: Buffer) => (text += chunk.toString()));
  await new Promise((closed) => child.on("close", closed));
  return text;
}

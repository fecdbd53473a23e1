/** Tests the package in workerd, Deno, and Bun, over HTTP and HTTPS. Run it with `scripts/interop serverless`. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync } from "node:fs";
import { type AddressInfo, connect } from "node:net";
import { resolve } from "node:path";
import { pipeline } from "node:stream";
import { test } from "node:test";
import { createServer, type Server } from "node:tls";
import { Cluster } from "../support/cluster.js";
import { checkFunction, type Runtime, startFunction } from "./function.js";

const CERTIFICATES = resolve("build/function-certificates");

function workerdConfig(port: number, caFile: string): string {
  const trusted = caFile === "" ? "" : JSON.stringify(readFileSync(caFile, "utf8"));
  return `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "internet", network = (allow = ["local"], tlsOptions = (trustedCertificates = [${trusted}]))),
        (name = "main", worker = (
          compatibilityDate = "2026-12-01",
          modules = [(name = "bundle.js", esModule = embed "bundle.js")],
          bindings = [${["CURFEW_URL", "CURFEW_API_KEY"].map((name) => `(name = "${name}", fromEnvironment = "${name}")`).join()}]))],
      sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")]);`;
}

function runtime(name: "workerd" | "deno" | "bun", url: string, apiKey: string, caFile = ""): Runtime {
  const args = {
    workerd: ["serve", "config.capnp"],
    deno: ["run", "--quiet", "--allow-all", "deno.js"],
    bun: ["--no-install", "bun.js"],
  }[name];
  // The Lambda variable turns off the feed in Deno and Bun. It isn't bound in workerd.
  const env = {
    CURFEW_URL: url,
    CURFEW_API_KEY: apiKey,
    CURFEW_CA_FILE: caFile,
    AWS_LAMBDA_FUNCTION_NAME: "shop",
    DENO_NO_UPDATE_CHECK: "1",
    DO_NOT_TRACK: "1",
  };
  const files = (port: number): Record<string, string> => ({
    "package.json": '{ "type": "module", "dependencies": { "curfew": "*" } }',
    "config.capnp": workerdConfig(port, caFile),
    "deno.js": `import app from "./function.js"; Deno.serve({ hostname: "127.0.0.1", port: ${port} }, app.fetch);`,
    "bun.js": `import app from "./function.js"; Bun.serve({ hostname: "127.0.0.1", port: ${port}, ...app });`,
  });
  return { name, command: resolve("../../target/runtimes/node_modules/.bin", name), args, env, files };
}

/** Terminates TLS in front of a node, with a certificate from a private CA. */
async function startTlsProxy(node: URL): Promise<Server> {
  mkdirSync(CERTIFICATES, { recursive: true });
  const request = "req -x509 -newkey rsa:2048 -nodes -days 2";
  const extensions = "-addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE";
  for (const options of [
    "-subj /CN=ca -keyout ca.key -out ca.pem",
    `-subj /CN=localhost ${extensions} -CA ca.pem -CAkey ca.key -keyout key.pem -out cert.pem`,
  ]) {
    execFileSync("openssl", `${request} ${options}`.split(" "), { cwd: CERTIFICATES, stdio: "ignore" });
  }
  const [key, cert] = ["key.pem", "cert.pem"].map((name) => readFileSync(resolve(CERTIFICATES, name)));
  const server = createServer({ key, cert }, (socket) =>
    pipeline(socket, connect(Number(node.port), node.hostname), socket, () => undefined),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server;
}

test("serverless runtimes", async (suite) => {
  await using cluster = await Cluster.start();
  const {
    urls: [http = ""],
    apiKey,
  } = cluster;
  const proxy = await startTlsProxy(new URL(http));
  suite.after(() => proxy.close());
  const https = `https://localhost:${(proxy.address() as AddressInfo).port}`;
  for (const name of ["workerd", "deno", "bun"] as const) {
    await suite.test(`${name} over HTTP`, (context) => checkFunction(context, cluster, runtime(name, http, apiKey)));
    await suite.test(`${name} over HTTPS`, (context) =>
      checkFunction(context, cluster, runtime(name, https, apiKey, resolve(CERTIFICATES, "ca.pem"))),
    );
    await suite.test(`${name} rejects an untrusted certificate`, async (context) => {
      const { browser } = await startFunction(context, runtime(name, https, apiKey));
      const { session_jwt } = await cluster.client.start({ user_id: "ada" });
      assert.equal((await browser.get("/", { authorization: `Bearer ${session_jwt}` })).status, 503);
    });
  }
});

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { rootCertificates } from "node:tls";
import { Client } from "../../src/index.js";
import { FakeNode } from "../support/fake-node.js";

const noOpenssl = spawnSync("openssl", ["version"]).status === 0 ? false : "openssl is not installed";

test(
  "a private CA is trusted only if it is configured or later written to the CA file",
  { skip: noOpenssl },
  async (t) => {
    const folder = mkdtempSync(join(tmpdir(), "curfew-https-"));
    const [key, cert] = ["key.pem", "cert.pem"].map((name) => join(folder, name)) as [string, string];
    const subject = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"];
    execFileSync(
      "openssl",
      ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", ...subject, "-keyout", key, "-out", cert],
      { stdio: "ignore" },
    );
    const ca = readFileSync(cert);
    const server = createServer({ key: readFileSync(key), cert: ca }, (_, response) => response.end('{"revoked":1}'));
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => {
      rmSync(folder, { recursive: true });
      server.close().closeAllConnections();
    });
    const { port } = server.address() as AddressInfo;
    const settings = { apiKey: "cfk_1", timeoutMs: 3_000 };
    const clients = [
      new Client({ ...settings, nodes: `https://localhost:${port}`, ca }),
      new Client({ ...settings, nodes: `https://localhost:${port}` }),
      new Client({ ...settings, nodes: `https://127.0.0.1:${port}`, ca }),
    ];
    const revoke = async (client: Client): Promise<string> => JSON.stringify(await client.revoke({ user_id: "ada" }));
    const [trusted, untrusted, misnamed] = await Promise.all(clients.map((client) => revoke(client).catch(String)));
    assert.equal(trusted, '{"revoked":1}');
    assert.match(untrusted ?? "", /^Unavailable: .*SELF_SIGNED/);
    assert.match(misnamed ?? "", /^Unavailable: .*ALTNAME/);

    writeFileSync(cert, rootCertificates[0] ?? "");
    process.env.CURFEW_CA_FILE = cert;
    const outdated = new Client({ ...settings, nodes: `https://localhost:${port}` });
    delete process.env.CURFEW_CA_FILE;
    writeFileSync(cert, ca);
    assert.equal(await revoke(outdated), trusted);
    for (const client of [...clients, outdated]) client.close();
  },
);

test("an HTTPS request to a plaintext node suggests http://", async () => {
  await using node = await FakeNode.start(() => undefined);
  const client = new Client({ apiKey: "cfk_1", timeoutMs: 3_000, nodes: node.url.replace("http:", "https:") });
  await assert.rejects(client.revoke({ user_id: "ada" }), {
    name: "Unavailable",
    message: /begin its address with http:/,
  });
  client.close();
});

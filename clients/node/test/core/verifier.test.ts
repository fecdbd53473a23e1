import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { after, before, suite, test } from "node:test";
import { Refused, Verifier, type Client, type RefusedCode } from "../../src/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";
import { FakeNode, send } from "../support/fake-node.js";
import { Service } from "../support/service.js";

/** The default policy's `max_staleness`. */
const MAX_STALENESS_MS = 2_000;

function verdict(verifier: Verifier, jwt: string): RefusedCode | "accepted" {
  try {
    verifier.verify(jwt);
    return "accepted";
  } catch (error) {
    if (error instanceof Refused) return error.code;
    throw error;
  }
}

suite("verifier with a single node", { skip: missingBinary }, () => {
  let cluster: Cluster;
  let client: Client;

  before(async () => {
    cluster = await Cluster.start();
    ({ client } = cluster);
  });
  after(async () => {
    await cluster.stop();
  });

  async function startVerifier(settings = cluster.settings): Promise<Verifier> {
    const verifier = new Verifier(settings);
    await verifier.ready();
    return verifier;
  }

  test("a confirmed revocation waits for the verifier", async () => {
    const verifier = await startVerifier();
    const { session_jwt } = await client.start({ user_id: "ada", claims: { role: "admin" } });
    const session = verifier.verify(session_jwt);
    assert.deepEqual([session.userId, session.claims.role], ["ada", "admin"]);
    assert.equal(verifier.verify(session_jwt), session, "the same JWT gives the same object");
    const { confirmed } = await cluster.revoke({ session_id: session.sessionId });
    assert.equal(confirmed?.verifiers.acked, 1);
    assert.equal(verdict(verifier, session_jwt), "session_revoked");
    verifier.close();
    assert.equal(verdict(verifier, session_jwt), "verifier_stale");
  });

  test("a confirmation does not wait for the next heartbeat", async () => {
    const verifier = await startVerifier();
    const elapsedMs: number[] = [];
    for (let count = 0; count < 6; count++) elapsedMs.push((await cluster.revoke({ user_id: "ada" })).elapsed_ms);
    assert.ok(Math.min(...elapsedMs) < 100, `${elapsedMs.join(", ")} ms`);
    verifier.close();
  });

  test("an immediate change invalidates earlier JWTs", async () => {
    const verifier = await startVerifier();
    const { session, session_token, session_jwt } = await client.start({ user_id: "ada", claims: { role: "admin" } });
    assert.equal(verdict(verifier, session_jwt), "accepted");
    await client.change(session.session_id, { claims: { role: "reader" }, apply: "now", confirm: "everywhere" });
    assert.equal(verdict(verifier, session_jwt), "session_changed");
    const renewed = await client.authenticate({ session_token });
    assert.equal(verifier.verify(renewed.session_jwt).claims.role, "reader");
    verifier.close();
  });

  test("a watch fires once when its session is revoked", async () => {
    const verifier = await startVerifier();
    const [ada, bob] = await Promise.all(["ada", "bob"].map((user_id) => client.start({ user_id })));
    assert.ok(ada && bob);
    const calls: string[] = [];
    verifier.watch(verifier.verify(ada.session_jwt), (code) => calls.push(`ada ${code}`));
    verifier.watch(verifier.verify(bob.session_jwt), (code) => calls.push(`bob ${code}`));
    verifier.watch(verifier.verify(ada.session_jwt), (code) => calls.push(`ended ${code}`))();
    await cluster.revoke({ user_id: "ada" });
    await cluster.revoke({ session_id: ada.session.session_id });
    await waitUntil("the watch is called", () => calls.length > 0);
    assert.deepEqual(calls, ["ada session_revoked"]);
    verifier.close();
  });

  test("no revocation is lost when the connection drops", async () => {
    const sockets = new Set<Socket>();
    const target = Number(new URL(cluster.settings.nodes[0] ?? "").port);
    const proxy = createServer((socket) => {
      const upstream = connect(target, "127.0.0.1");
      for (const end of [socket, upstream]) sockets.add(end.on("error", () => undefined));
      socket.pipe(upstream).pipe(socket);
    }).listen(0, "127.0.0.1");
    await once(proxy, "listening");
    const { port } = proxy.address() as AddressInfo;
    const verifier = await startVerifier({ ...cluster.settings, nodes: [`http://127.0.0.1:${port}`] });
    const [revoked, active] = await Promise.all([client.start({ user_id: "cut" }), client.start({ user_id: "cut" })]);

    proxy.close();
    for (const socket of sockets) socket.destroy();
    await cluster.revoke({ session_id: revoked.session.session_id });
    await waitUntil("the verifier is stale", () => !verifier.status.fresh);
    assert.equal(verdict(verifier, active.session_jwt), "verifier_stale");
    assert.equal(verifier.status.node, null);

    proxy.listen(port, "127.0.0.1");
    await verifier.ready();
    assert.deepEqual(
      [verdict(verifier, revoked.session_jwt), verdict(verifier, active.session_jwt)],
      ["session_revoked", "accepted"],
    );
    verifier.close();
    for (const socket of sockets) socket.destroy();
    proxy.close();
  });

  test("a clock jump makes the verifier stale until a node responds", async () => {
    await using service = await Service.start(cluster.settings);
    const { session_jwt } = await client.start({ user_id: "ada" });
    assert.equal(await service.request(`verify ${session_jwt}`), "accepted");
    // Send both commands in one write, so that no heartbeat can arrive between them.
    service.send(`jump 60000\nverify ${session_jwt}`);
    assert.deepEqual([await service.read(), await service.read()], ["done", "verifier_stale"]);
    await service.request(`await accepted ${session_jwt}`);
  });

  test("a JWT revoked while the event loop is blocked is rejected", async () => {
    await using service = await Service.start(cluster.settings);
    const { session, session_jwt } = await client.start({ user_id: "ada" });
    assert.equal(await service.request(`verify ${session_jwt}`), "accepted");
    assert.equal(await service.request(`block ${MAX_STALENESS_MS + 500} ${session_jwt}`), "blocking");
    await cluster.revoke({ session_id: session.session_id });
    assert.equal(await service.read(), "verifier_stale");
    await service.request(`await session_revoked ${session_jwt}`);
  });

  test("a JWT revoked while the process is paused is rejected", async () => {
    await using service = await Service.start(cluster.settings);
    const { session, session_jwt } = await client.start({ user_id: "ada" });
    assert.equal(await service.request(`verify ${session_jwt}`), "accepted");
    service.signal("SIGSTOP");
    await cluster.revoke({ session_id: session.session_id });
    service.send(`verify ${session_jwt}`);
    service.signal("SIGCONT");
    assert.match(await service.read(), /^(verifier_stale|session_revoked)$/);
    await service.request(`await session_revoked ${session_jwt}`);
  });

  /** Asserts that the verifier recovers and receives a revocation without reconnecting. */
  async function assertStreamSurvived(verifier: Verifier): Promise<void> {
    await verifier.ready();
    const { session, session_jwt } = await client.start({ user_id: "ada" });
    await cluster.revoke({ session_id: session.session_id });
    await waitUntil("the revocation has come", () => verdict(verifier, session_jwt) === "session_revoked");
    assert.equal(verifier.status.problem, null);
    verifier.close();
  }

  test("the stream survives a paused node", async () => {
    const verifier = await startVerifier();
    const [node] = cluster.nodes;
    node?.signal("SIGSTOP");
    await waitUntil("the verifier is stale", () => !verifier.status.fresh).finally(() => node?.signal("SIGCONT"));
    await assertStreamSurvived(verifier);
  });

  test("the stream survives a blocked event loop", async () => {
    const verifier = await startVerifier();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, MAX_STALENESS_MS + 500);
    assert.equal(verifier.status.fresh, false);
    await assertStreamSurvived(verifier);
  });

  test("accepts JWTs from a new key and rejects those from a withdrawn key", async () => {
    const verifier = await startVerifier();
    const old = await client.start({ user_id: "ada" });
    assert.equal(verdict(verifier, old.session_jwt), "accepted");
    const calls: string[] = [];
    verifier.watch(verifier.verify(old.session_jwt), (code) => calls.push(code));
    await cluster.admin("POST", "/admin/v1/keys/rotate", { force: true });
    const renewed = await client.authenticate({ session_token: old.session_token });
    await waitUntil("the new key has come", () => verdict(verifier, renewed.session_jwt) === "accepted");
    assert.equal(verdict(verifier, old.session_jwt), "accepted");
    const [header = ""] = old.session_jwt.split(".");
    const { kid } = JSON.parse(Buffer.from(header, "base64url").toString()) as { kid: string };
    await cluster.admin("POST", `/admin/v1/keys/${kid}/withdraw`, {});
    await waitUntil("the old key is refused", () => verdict(verifier, old.session_jwt) === "token_invalid");
    assert.deepEqual([calls, verdict(verifier, renewed.session_jwt)], [["token_invalid"], "accepted"]);
    verifier.close();
  });
});

test("a verifier may start before its node", { skip: missingBinary }, async () => {
  await using cluster = await Cluster.start();
  const [node] = cluster.nodes;
  await node?.kill();
  const verifier = new Verifier(cluster.settings);
  await assert.rejects(verifier.ready({ timeout: 500 }), { name: "Unavailable", message: /nothing is listening/ });
  await node?.restart();
  await verifier.ready({ timeout: 3_000 });
  verifier.close();
  const unauthorized = new Verifier({ ...cluster.settings, apiKey: "cfk_unknown" });
  await assert.rejects(unauthorized.ready(), { name: "ApiKeyRefused", code: "api_key_invalid" });
  unauthorized.close();
});

test("a rejected API key emits a warning even if ready() is never called", async () => {
  await using node = await FakeNode.start((_, response) => {
    send(response, 403, {});
  });
  const warned = new Promise<Error>((resolve) => process.once("warning", resolve));
  const verifier = new Verifier({ nodes: node.url, apiKey: "cfk_1" });
  const warning = await warned;
  assert.match(String(warning), /^ApiKeyRefused: .*lacks the scope revocations:read$/);
  verifier.close();
});

test("the verifier fails over without rejecting valid JWTs", { skip: missingBinary }, async () => {
  await using cluster = await Cluster.start(3);
  const { client } = cluster;
  const verifier = new Verifier(cluster.settings);
  await verifier.ready();
  const { session, session_jwt } = await client.start({ user_id: "ada" });
  await waitUntil("the verifier accepts the JWT", () => verdict(verifier, session_jwt) === "accepted");
  for (const signal of ["SIGSTOP", "SIGKILL"] as const) {
    const previousNode = verifier.status.node;
    cluster.nodes.find(({ url }) => url === previousNode)?.signal(signal);
    await waitUntil("the verifier follows another node", () => {
      assert.equal(verdict(verifier, session_jwt), "accepted");
      return verifier.status.node !== null && verifier.status.node !== previousNode;
    });
    cluster.nodes.find(({ url }) => url === previousNode)?.signal("SIGCONT");
  }
  await cluster.revoke({ session_id: session.session_id });
  await waitUntil("the revocation has come", () => verdict(verifier, session_jwt) === "session_revoked");
  verifier.close();
});

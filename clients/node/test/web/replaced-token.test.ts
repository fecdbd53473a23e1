import assert from "node:assert/strict";
import { test } from "node:test";
import { Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";

test(
  "a cookie that addFactor has replaced can only log out in another process",
  { skip: missingBinary },
  async (context) => {
    await using cluster = await Cluster.start();
    const [here, there] = [new Sessions(cluster.settings), new Sessions(cluster.settings)];
    context.after(() => {
      for (const sessions of [here, there]) sessions.close();
    });
    await there.verifier.ready();
    const rejection = { code: "session_not_found", status: 401 };
    for (const credential of ["session_token", "session_jwt"] as const) {
      const started = await cluster.client.start({ user_id: "ada" });
      const open = (sessions: Sessions) =>
        sessions.open(
          new Request("https://shop.example", { headers: { cookie: `__Host-session=${started.session_token}` } }),
        );
      const stale = await open(there);
      const owner = await here.open(
        new Request("https://shop.example", { headers: { authorization: `Bearer ${started[credential]}` } }),
      );
      await owner.addFactor("otp");
      await waitUntil("the other process drops the cookie", async () => (await open(there)).userId === null);
      await assert.rejects(stale.addFactor("otp"), rejection);
      await assert.rejects(stale.change({ claims: { role: "admin" } }), rejection);
      for (const keepThis of [true, false]) await assert.rejects(stale.logoutEverywhere({ keepThis }), rejection);
      await assert.rejects((await open(there)).logoutEverywhere(), rejection);
      await (await open(there)).logout();
      assert.equal((await cluster.client.revoke({ session_id: started.session.session_id })).revoked, 0);
      await (await open(there)).logout();
    }
  },
);

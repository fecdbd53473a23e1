import assert from "node:assert/strict";
import { test } from "node:test";
import { Verifier } from "../../src/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";

test(
  "a verifier with two issuers accepts both during an issuer change, and no other",
  { skip: missingBinary },
  async (context) => {
    await using cluster = await Cluster.start();
    const verifier = new Verifier({ ...cluster.settings, issuer: ["https://old.example", "https://new.example"] });
    context.after(() => {
      verifier.close();
    });
    const jwts: string[] = [];
    for (const name of ["old", "new", "other"]) {
      await cluster.admin("PATCH", "/admin/v1/policy", { issuer: `https://${name}.example` });
      jwts.push((await cluster.client.start({ user_id: name })).session_jwt);
    }
    const verdict = (jwt: string): string => {
      try {
        return verifier.verify(jwt).claims.iss;
      } catch (error) {
        return (error as { code: string }).code;
      }
    };
    let verdicts: string[] = [];
    await waitUntil("the verifier is fresh", () => !(verdicts = jwts.map(verdict)).includes("verifier_stale"));
    assert.deepEqual(verdicts, ["https://old.example", "https://new.example", "token_invalid"]);
  },
);

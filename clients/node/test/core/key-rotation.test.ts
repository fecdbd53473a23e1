import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Client, Verifier } from "../../src/index.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { collectWarnings } from "../web/support/warnings.js";

interface IssuedKey {
  key: string;
  api_key: { id: string };
}

test("a client and a verifier reread a rejected key's file", { skip: missingBinary }, async (t) => {
  await using cluster = await Cluster.start();
  const folder = mkdtempSync(join(tmpdir(), "curfew-key-"));
  const file = join(folder, "api.key");
  const issued = (await cluster.admin("POST", "/admin/v1/api-keys", {
    name: "shop",
    scopes: ["sessions:write", "revocations:read"],
  })) as IssuedKey;
  const rotated = (await cluster.admin("POST", `/admin/v1/api-keys/${issued.api_key.id}/rotate`, {})) as IssuedKey;
  writeFileSync(file, issued.key);
  Object.assign(process.env, { CURFEW_API_KEY: "", CURFEW_KEY_FILE: file });
  const client = new Client({ nodes: cluster.urls });
  t.after(() => {
    client.close();
    rmSync(folder, { recursive: true });
  });

  const warnings = collectWarnings(t);
  for (const content of ["half a key", "", issued.key]) {
    writeFileSync(file, content);
    await assert.rejects(client.start({ user_id: "ada" }), { code: "api_key_invalid" });
  }
  assert.equal(warnings.filter((warning) => warning.includes("cannot reload")).length, 1);

  const verifier = new Verifier({ nodes: cluster.urls });
  t.after(() => {
    verifier.close();
  });
  writeFileSync(file, `${rotated.key}\r\n`);
  await verifier.ready();
  assert.equal(verifier.verify((await client.start({ user_id: "ada" })).session_jwt).userId, "ada");
});

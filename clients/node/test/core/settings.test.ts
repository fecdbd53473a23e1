import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { ApiKeyRefused, Client, SettingsError } from "../../src/index.js";
import { devices } from "../../src/express.js";
import { startNode } from "../../src/testing/node.js";
import { resolveSettings, type Settings } from "../../src/settings.js";

const apiKey = "cfk_1";

function urls(nodes: Settings["nodes"], env: NodeJS.ProcessEnv = {}): string[] {
  return resolveSettings({ nodes, apiKey }, env).nodes.map(({ origin }) => origin);
}

test("missing settings fall back to the environment and defaults", () => {
  const { nodes, ...rest } = resolveSettings({}, { CURFEW_API_KEY: apiKey });
  assert.deepEqual(
    { ...rest, apiKey: rest.apiKey.value, ca: rest.ca.value },
    { apiKey, issuers: [], audience: "curfew", leewaySeconds: 5, timeoutMs: 10_000, ca: null, acceptSeconds: 0 },
  );
  assert.deepEqual(nodes.map(String), ["http://127.0.0.1:7400/"]);
  assert.deepEqual(urls(undefined, { CURFEW_URL: "http://a:1, https://b  http://[::1]:3/" }), [
    "http://a:1",
    "https://b",
    "http://[::1]:3",
  ]);
  assert.deepEqual(urls(["http://a:1"], { CURFEW_URL: "http://b" }), ["http://a:1"]);
});

test("the environment must not contain two different API keys", (t) => {
  const folder = mkdtempSync(join(tmpdir(), "curfew-settings-"));
  t.after(() => {
    rmSync(folder, { recursive: true });
  });
  const CURFEW_KEY_FILE = join(folder, "key");
  writeFileSync(CURFEW_KEY_FILE, "cfk_file\n");
  const conflict = { CURFEW_KEY_FILE, CURFEW_API_KEY: "cfk_variable" };
  assert.throws(() => resolveSettings({}, conflict), {
    name: "SettingsError",
    message: /^(?!.*cfk_).*CURFEW_API_KEY.*CURFEW_KEY_FILE/,
  });
  assert.equal(resolveSettings({ apiKey }, conflict).apiKey.value, apiKey);
  for (const CURFEW_API_KEY of ["cfk_file", ""])
    assert.equal(resolveSettings({}, { CURFEW_KEY_FILE, CURFEW_API_KEY }).apiKey.value, "cfk_file");
});

test("byte order marks, whitespace, and quotes are stripped", () => {
  for (const value of ["cfk_1\n", "\uFEFFcfk_1\r\n", '"cfk_1"', " 'cfk_1' "]) {
    assert.equal(resolveSettings({ apiKey: value }, {}).apiKey.value, apiKey, JSON.stringify(value));
  }
  assert.deepEqual(urls('\uFEFF"http://a:1"\n'), ["http://a:1"]);
  const folder = mkdtempSync(join(tmpdir(), "curfew-settings-"));
  const file = join(folder, "key");
  for (const content of [Buffer.from("cfk_1\n"), Buffer.from("\uFEFFcfk_1\r\n", "utf16le")]) {
    writeFileSync(file, content);
    assert.equal(resolveSettings({}, { CURFEW_KEY_FILE: file }).apiKey.value, apiKey);
  }
  rmSync(folder, { recursive: true });
  assert.throws(() => resolveSettings({}, { CURFEW_KEY_FILE: file }), { name: "SettingsError", message: /ENOENT/ });
});

test("the CA is read from CURFEW_CA_FILE", () => {
  const folder = mkdtempSync(join(tmpdir(), "curfew-settings-"));
  const file = join(folder, "ca.pem");
  const pem = "-----BEGIN CERTIFICATE-----\nAAAA";
  const read = (): string | null => resolveSettings({ apiKey }, { CURFEW_CA_FILE: `"${file}"` }).ca.value;
  writeFileSync(file, `\uFEFF${pem}\r\n`);
  assert.equal(read(), pem);
  writeFileSync(file, "");
  assert.throws(read, /CURFEW_CA_FILE contains no PEM certificate/);
  rmSync(folder, { recursive: true });
  assert.throws(read, /CURFEW_CA_FILE.*ENOENT/);
});

test("an unknown setting or option is an error", async () => {
  const typo = { audiance: "shop" } as object;
  assert.throws(() => resolveSettings({ apiKey, ...typo }, {}), /no setting audiance/);
  const client = new Client({ apiKey });
  for (const attempt of [
    () => client.revoke({ user_id: "ada" }, typo),
    () => client.changeClaims("ada", {}, typo),
    () => client.list("ada", typo).next(),
    () => client.request({ method: "GET", path: "/livez", ...typo }),
    () => startNode(typo),
  ])
    await assert.rejects(attempt, /no option audiance/);
  assert.throws(() => devices(typo), /no option audiance/);
});

test("errors for invalid settings include a hint and omit secrets", () => {
  const cases: [Settings, RegExp][] = [
    [{ nodes: "10.0.0.1:7400" }, /http:\/\//],
    [{ nodes: "redis://a" }, /http:\/\//],
    [{ nodes: "http://user:secret@a" }, /password/],
    [{ nodes: "http://a/path" }, /path/],
    [{ nodes: "http://a?token=secret" }, /path/],
    [{ nodes: [] }, /nodes/],
    [{ leewaySeconds: 11 }, /0 to 10/],
    [{ timeoutMs: Number.NaN }, /timeoutMs/],
    [{ ca: "/etc/ca.pem" }, /PEM/],
    [{ apiKey: "cfk_secret secret" }, /copy it again/],
  ];
  for (const [settings, message] of cases) {
    assert.throws(
      () => resolveSettings({ apiKey, ...settings }, {}),
      (error) =>
        error instanceof SettingsError &&
        error.code === "invalid_settings" &&
        message.test(error.message) &&
        !error.message.includes("secret"),
      JSON.stringify(settings),
    );
  }
  assert.throws(() => resolveSettings({}, {}), {
    name: "ApiKeyRefused",
    code: "api_key_missing",
    message: /curfew applications add/,
  });
  assert.throws(() => new Client({ apiKey: "" }), ApiKeyRefused);
});

test("issuers are an array or a comma-separated string", () => {
  const issuers = ["https://old.example", "https://new.example/"];
  for (const text of [
    issuers.join(),
    issuers.join(" "),
    `\uFEFF"${issuers.join(" , ")},"\r\n`,
    `"${issuers.join('","')}"`,
  ]) {
    assert.deepEqual(resolveSettings({ apiKey }, { CURFEW_ISSUER: text }).issuers, issuers);
    assert.deepEqual(resolveSettings({ apiKey, issuer: text }, {}).issuers, issuers);
  }
  assert.deepEqual(resolveSettings({ apiKey, issuer: issuers }, { CURFEW_ISSUER: "ignored" }).issuers, issuers);
  for (const issuer of [[], [""], " , ", [1], 1])
    assert.throws(() => resolveSettings({ apiKey, issuer } as Settings, {}), SettingsError);
});

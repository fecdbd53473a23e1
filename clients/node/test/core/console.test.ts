import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

const read = (file: string): string => readFileSync(join(__dirname, "../../../../../node", file), "utf8");

test("the console decodes its own escape sequences", async () => {
  const source = `data:text/javascript,${encodeURIComponent(read("http/console/parts/visible.js"))}`;
  const { unescaped } = (await import(source)) as { unescaped: (text: string) => string };
  for (const [name, sent, shown] of JSON.parse(read("tests/visible.json")) as [string, string, string | null][]) {
    assert.equal(unescaped(shown ?? sent), sent, name);
  }
  for (const text of ["<U+0041>", "<U+110000>", "<U+D800>", "<U+20>"]) assert.equal(unescaped(text), text);
});

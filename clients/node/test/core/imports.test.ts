import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import ts from "typescript";

test("no module imports itself, even indirectly or only for types", () => {
  const finished = new Set<string>();
  const visit = (file: string, path: readonly string[]): void => {
    assert.ok(!path.includes(file), [...path.slice(path.indexOf(file)), file].join(" imports "));
    if (finished.has(file)) return;
    for (const { fileName } of ts.preProcessFile(readFileSync(file, "utf8")).importedFiles)
      if (fileName.startsWith(".")) visit(join(dirname(file), fileName).replace(/js$/, "ts"), [...path, file]);
    finished.add(file);
  };
  for (const name of readdirSync("src", { recursive: true, encoding: "utf8" }))
    if (/\.m?ts$/.test(name)) visit(join("src", name), []);
  assert.ok(finished.has("src/web/session.ts"));
});

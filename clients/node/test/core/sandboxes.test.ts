/** Loads the package as Jest does: into a new context for each test file, with the process's own built-in modules. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { Socket } from "node:net";
import { test } from "node:test";
import { setFlagsFromString } from "node:v8";
import { compileFunction, createContext, runInNewContext } from "node:vm";
import type * as RequestScopes from "../../src/client/request-scope.js";
import { waitUntil } from "../support/cluster.js";

function loadInSandbox(): typeof RequestScopes {
  const parsingContext = createContext({ process, performance });
  const load = (file: string): object => {
    const exports = {};
    const run = compileFunction(readFileSync(file, "utf8"), ["exports", "require"], { parsingContext });
    Reflect.apply(run, undefined, [exports, (name: string) => load(createRequire(file).resolve(name))]);
    return exports;
  };
  return load(require.resolve("../../src/client/request-scope.js")) as typeof RequestScopes;
}

test("sandboxes don't accumulate in memory", async () => {
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc") as () => void;
  // Every object of a sandbox leads to its global object, and from there to `ambient`.
  const sandboxes = Array.from({ length: 20 }, () => new WeakRef(loadInSandbox().ambient));
  await waitUntil("at most the sandbox that installed the wrapper is left", () => {
    collectGarbage();
    return sandboxes.filter((sandbox) => sandbox.deref() !== undefined).length <= 1;
  });
});

test("in every sandbox, a socket's events belong to no request", () => {
  for (const { ambient, RequestScope } of [loadInSandbox(), loadInSandbox()]) {
    const seen: unknown[] = [];
    const socket = new Socket().on("ping", () => seen.push(ambient.storage.getStore()));
    const scope = new RequestScope();
    ambient.storage.run(scope, () => socket.emit("ping") && seen.push(ambient.storage.getStore()));
    assert.deepEqual(seen, [null, scope]);
  }
});

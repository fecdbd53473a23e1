import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { test } from "node:test";
import { readScenarios, runScenario } from "../../tools/vectors.js";

const FOLDER = "../../verifier/tests/vectors";

test(
  "the verifier passes every test vector",
  { skip: existsSync(FOLDER) ? false : "the vectors are not beside this package" },
  () => {
    const scenarios = readScenarios(FOLDER);
    assert.ok(scenarios.length > 50, `only ${scenarios.length} vectors`);
    const failures = scenarios.flatMap((scenario) => runScenario(scenario) ?? []);
    assert.deepEqual(failures, []);
  },
);

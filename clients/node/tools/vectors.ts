/**
 * Runs each test vector of verifier/docs/feed-protocol.md twice: once with the stream's chunks intact, and once byte by
 * byte.
 *
 *     npm run vectors -- ../../verifier/tests/vectors
 */
import { readdirSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { Refused } from "../src/errors.js";
import type { Clock } from "../src/verifier/clock.js";
import { Core } from "../src/verifier/core.js";
import { parseJwks } from "../src/verifier/tokens/keys.js";
import { formatPosition } from "../src/verifier/feed/messages.js";
import { Tracker } from "../src/verifier/feed/tracker.js";

interface Step {
  boot_us: number;
  wall_ms: number;
  ask?: string;
  list?: string;
  ack?: string;
  jwks?: string;
  opened?: boolean;
  stream?: { text: string; due?: string[] };
  verify?: { jwt: string; verdict: string };
  position?: string;
  remembered?: number;
}

/** The contents of one test vector file. */
export interface Scenario {
  name: string;
  settings: { issuer: string; audience: string; leeway_seconds: number };
  jwks: Record<string, string>;
  jwts: Record<string, string>;
  steps: Step[];
}

class ScenarioRunner {
  readonly #scenario: Scenario;
  readonly #chunkSize: number;
  readonly #clock = { bootUs: 0, wallMs: 0 };
  readonly #core: Core;
  readonly #tracker: Tracker;
  /** After a parse error, the rest of the stream is ignored. */
  #isBroken = false;

  constructor(scenario: Scenario, chunkSize: number) {
    const { issuer, audience, leeway_seconds } = scenario.settings;
    const clock: Clock = {
      bootUs: () => this.#clock.bootUs,
      wallMs: () => this.#clock.wallMs,
      suspendedMs: () => [0, 0],
    };
    this.#scenario = scenario;
    this.#chunkSize = chunkSize;
    this.#core = new Core({ issuers: [issuer], audience, leewayMs: leeway_seconds * 1000 }, clock);
    this.#tracker = new Tracker(this.#core);
  }

  /** Runs one step. Throws if the verifier's behavior differs from the scenario. */
  step(step: Step): void {
    this.#clock.bootUs = step.boot_us;
    this.#clock.wallMs = step.wall_ms;
    const now = this.#core.clock.read();
    if (step.ask !== undefined) this.#tracker.registerNonce(step.ask);
    else if (step.list !== undefined)
      this.#ignoreInvalidResponse(() => this.#tracker.handleListPage(Buffer.from(step.list ?? "")));
    else if (step.ack !== undefined)
      this.#ignoreInvalidResponse(() => this.#tracker.handleAckResponse(Buffer.from(step.ack ?? "")));
    else if (step.jwks !== undefined) this.#fetchKeys(step.jwks);
    else if (step.opened !== undefined) {
      this.#tracker.reset();
      this.#isBroken = false;
    } else if (step.stream !== undefined) this.#read(Buffer.from(step.stream.text), step.stream.due);
    else if (step.verify !== undefined) expect("the verdict", this.#verdict(step.verify.jwt), step.verify.verdict);
    else if (step.position !== undefined) {
      const { position } = this.#tracker;
      expect("the position", position && formatPosition(position), step.position);
    } else if (step.remembered !== undefined) {
      this.#core.sweep(now);
      expect("what is remembered", this.#core.revocations.size, step.remembered);
    } else throw new Error("the step has no member that this runner knows");
  }

  /** An invalid response must have no effect, which later steps verify. */
  #ignoreInvalidResponse(action: () => unknown): void {
    try {
      action();
    } catch (error) {
      if (!(error instanceof Error) || error.constructor === TypeError) throw error;
    }
  }

  #fetchKeys(name: string): void {
    this.#core.keyFetch.beginFetch();
    this.#ignoreInvalidResponse(() => {
      this.#core.setKeys(parseJwks(Buffer.from(this.#scenario.jwks[name] ?? "")));
    });
  }

  #read(bytes: Buffer, due: string[] | undefined): void {
    const before = { isBroken: this.#isBroken, needsList: this.#tracker.needsList, ackDue: this.#tracker.ackUrgency };
    const isDue = { keys: false };
    for (let offset = 0; offset < bytes.length && !this.#isBroken; offset += this.#chunkSize) {
      try {
        isDue.keys = this.#tracker.read(bytes.subarray(offset, offset + this.#chunkSize)).keysChanged || isDue.keys;
      } catch {
        this.#isBroken = true;
      }
    }
    if (due === undefined) {
      expect("whether to leave the stream", this.#isBroken && !before.isBroken, false);
      return;
    }
    expect("whether to leave the stream", this.#isBroken, due.includes("reconnect"));
    expect("whether to fetch the keys", isDue.keys, due.includes("keys"));
    if (due.includes("resync") || !before.needsList)
      expect("whether to fetch the list", this.#tracker.needsList, due.includes("resync"));
    const confirm = due.find((action) => action.startsWith("confirm "));
    if (confirm !== undefined) this.#confirm(Number(confirm.slice(8)));
    else if (before.ackDue !== "now")
      expect("whether to acknowledge at once", this.#tracker.ackUrgency === "now", false);
  }

  #confirm(index: number): void {
    expect("how urgent an acknowledgement is", this.#tracker.ackUrgency, "now");
    const acknowledged = this.#tracker.beginAck()?.index ?? -1;
    this.#tracker.handleAckResponse(null);
    expect("whether the acknowledged index suffices", acknowledged >= index, true);
  }

  #verdict(name: string): string {
    try {
      this.#core.verify(this.#scenario.jwts[name] ?? "");
      return "accepted";
    } catch (error) {
      if (error instanceof Refused) return error.code;
      throw error;
    }
  }
}

function expect(description: string, actual: unknown, expected: unknown): void {
  if (actual !== expected) throw new Error(`${description} is ${String(actual)}, and should be ${String(expected)}`);
}

/** Runs a scenario. Returns a description of the failure, or `null` if it passes. */
export function runScenario(scenario: Scenario): string | null {
  for (const chunkSize of [Infinity, 1]) {
    const runner = new ScenarioRunner(scenario, chunkSize);
    for (const [number, step] of scenario.steps.entries()) {
      try {
        runner.step(step);
      } catch (error) {
        return `step ${number}${chunkSize === 1 ? " (byte by byte)" : ""}: ${error instanceof Error ? error.message : String(error)}`;
      }
    }
  }
  return null;
}

export function readScenarios(folder: string): Scenario[] {
  const files = readdirSync(folder).filter((name) => name.endsWith(".json"));
  return files.sort().map((name) => JSON.parse(readFileSync(join(folder, name), "utf8")) as Scenario);
}

if (require.main === module) {
  const folder = process.argv[2];
  // npm runs scripts in the package directory and sets `INIT_CWD` to the caller's directory.
  const scenarios = folder === undefined ? [] : readScenarios(resolve(process.env.INIT_CWD ?? "", folder));
  if (scenarios.length === 0) {
    console.error("no test vectors; name their folder: npm run vectors -- DIR");
    process.exitCode = 2;
  }
  for (const scenario of scenarios) {
    const failure = runScenario(scenario);
    console.log(failure === null ? `passed ${scenario.name}` : `FAILED ${scenario.name} ${failure}`);
    if (failure !== null) process.exitCode = 1;
  }
}

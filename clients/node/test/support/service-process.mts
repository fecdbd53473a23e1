/**
 * A service with a verifier. It reads orders from its standard input, one on each line:
 *
 * - `verify JWT` answers `accepted`, or the code of the refusal.
 * - `block MS JWT` answers `blocking`, blocks the event loop, and then verifies at once.
 * - `jump MS` changes the wall clock of this process.
 * - `await CODE JWT` answers as soon as the verdict is CODE.
 * - `watch JWT` answers `watching`, and later the time of the refusal, in nanoseconds of the clock that all processes of
 *   the machine share.
 */
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { Settings } from "../../src/settings.js";

let offsetMs = 0;
const systemNow = Date.now.bind(Date);
Date.now = () => systemNow() + offsetMs;

// Imported after the change of the clock, because the verifier binds the clock at its import.
const { Refused, Verifier } = await import("../../src/index.js");
const verifier = new Verifier(JSON.parse(process.argv[2] ?? "{}") as Settings);
await verifier.ready({ timeout: 20_000 });
console.log("ready");

function verdict(jwt: string): string {
  try {
    verifier.verify(jwt);
    return "accepted";
  } catch (error) {
    if (error instanceof Refused) return error.code;
    throw error;
  }
}

for await (const line of createInterface(process.stdin)) {
  const [command, value = "", jwt = ""] = line.split(" ");
  if (command === "verify") console.log(verdict(value));
  else if (command === "block") {
    console.log("blocking");
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(value));
    console.log(verdict(jwt));
  } else if (command === "jump") {
    offsetMs += Number(value);
    console.log("done");
  } else if (command === "await") {
    while (verdict(jwt) !== value) await sleep(1);
    console.log(value);
  } else if (command === "watch") {
    while (verdict(value) !== "accepted") await sleep(5);
    verifier.watch(verifier.verify(value), () => {
      const rejectedAt = process.hrtime.bigint();
      console.log(verdict(value) === "accepted" ? "not refused" : String(rejectedAt));
    });
    console.log("watching");
  }
}

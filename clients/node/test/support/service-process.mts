/**
 * Runs a verifier and reads one command per line from stdin:
 *
 * - `verify JWT` prints `accepted` or the error code.
 * - `block MS JWT` prints `blocking`, blocks the event loop, and then verifies immediately.
 * - `jump MS` shifts this process's wall clock.
 * - `await CODE JWT` prints CODE once verification returns it.
 * - `watch JWT` prints `watching`, and later the rejection time in nanoseconds on the system-wide monotonic clock.
 */
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { Settings } from "../../src/settings.js";

let offsetMs = 0;
const systemNow = Date.now.bind(Date);
Date.now = () => systemNow() + offsetMs;

// Import after patching `Date.now`, because the verifier binds it at import time.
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

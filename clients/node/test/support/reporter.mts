/** Prints the `spec` report and lists skipped tests. With `CURFEW_FORBID_SKIPS=1`, as in CI, a skip fails the run. */
import { Readable } from "node:stream";
import { spec, type TestEvent } from "node:test/reporters";

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  const skips: string[] = [];
  async function* collectSkips(): AsyncGenerator<TestEvent> {
    for await (const event of events) {
      if (event.type === "test:pass" && (event.data.skip ?? event.data.todo) !== undefined) {
        skips.push(`SKIPPED ${event.data.name}: ${String(event.data.skip ?? event.data.todo)}\n`);
      }
      yield event;
    }
  }
  yield* Readable.from(collectSkips()).pipe(new spec()) as AsyncIterable<string>;
  yield* skips;
  if (skips.length > 0 && process.env.CURFEW_FORBID_SKIPS) {
    process.exitCode = 1;
    yield "FAILED: CURFEW_FORBID_SKIPS forbids these skips\n";
  }
}

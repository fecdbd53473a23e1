import type { TestContext } from "node:test";

/** Collects process warnings until the test ends. */
export function collectWarnings(t: TestContext): string[] {
  const messages: string[] = [];
  t.mock.method(process, "emitWarning", (warning: string | Error) => messages.push(String(warning)));
  return messages;
}

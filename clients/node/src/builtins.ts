/**
 * All Node.js built-ins that the package uses. The package is CommonJS, but an ES module bundle has no `require`, so
 * `getBuiltinModule` (available since Node.js 20.16) is tried first.
 */
/* eslint-disable @typescript-eslint/no-require-imports */
const builtin = (process as Partial<typeof process>).getBuiltinModule;

export const { AsyncLocalStorage } =
  builtin?.("node:async_hooks") ?? (require("node:async_hooks") as typeof import("node:async_hooks"));
export const { isUtf8 } = builtin?.("node:buffer") ?? (require("node:buffer") as typeof import("node:buffer"));
export const { createHash, createPublicKey, randomBytes, randomUUID, verify } =
  builtin?.("node:crypto") ?? (require("node:crypto") as typeof import("node:crypto"));
export const { subscribe } =
  builtin?.("node:diagnostics_channel") ??
  (require("node:diagnostics_channel") as typeof import("node:diagnostics_channel"));
export const { readFileSync } = builtin?.("node:fs") ?? (require("node:fs") as typeof import("node:fs"));
export const http: typeof import("node:http") =
  builtin?.("node:http") ?? (require("node:http") as typeof import("node:http"));
export const https: typeof import("node:https") =
  builtin?.("node:https") ?? (require("node:https") as typeof import("node:https"));
export const { Socket } = builtin?.("node:net") ?? (require("node:net") as typeof import("node:net"));
export const { uptime } = builtin?.("node:os") ?? (require("node:os") as typeof import("node:os"));
export const { setImmediate } = builtin?.("node:timers") ?? (require("node:timers") as typeof import("node:timers"));
export const { setTimeout: sleep } =
  builtin?.("node:timers/promises") ?? (require("node:timers/promises") as typeof import("node:timers/promises"));
export const tls: typeof import("node:tls") =
  builtin?.("node:tls") ?? (require("node:tls") as typeof import("node:tls"));
export const { urlToHttpOptions } = builtin?.("node:url") ?? (require("node:url") as typeof import("node:url"));

/** Loaded on demand, because only AWS Lambda needs it and some runtimes lack it. */
export function loadWorkerThreads(): typeof import("node:worker_threads") {
  return builtin?.("node:worker_threads") ?? (require("node:worker_threads") as typeof import("node:worker_threads"));
}

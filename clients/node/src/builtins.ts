/** All Node.js built-ins that the package uses. The package is CommonJS, but an ES module bundle has no `require`. */
export const { AsyncLocalStorage } = process.getBuiltinModule("node:async_hooks");
export const { isUtf8 } = process.getBuiltinModule("node:buffer");
export const { createHash, createPublicKey, hash, randomBytes, randomUUID, verify } =
  process.getBuiltinModule("node:crypto");
export const { subscribe } = process.getBuiltinModule("node:diagnostics_channel");
export const { readFileSync } = process.getBuiltinModule("node:fs");
export const http: typeof import("node:http") = process.getBuiltinModule("node:http");
export const https: typeof import("node:https") = process.getBuiltinModule("node:https");
export const { Socket } = process.getBuiltinModule("node:net");
export const { uptime } = process.getBuiltinModule("node:os");
export const { setImmediate } = process.getBuiltinModule("node:timers");
export const { setTimeout: sleep } = process.getBuiltinModule("node:timers/promises");
export const tls: typeof import("node:tls") = process.getBuiltinModule("node:tls");
export const { urlToHttpOptions } = process.getBuiltinModule("node:url");

/** Loaded on demand, because only AWS Lambda needs it and some runtimes lack it. */
export function loadWorkerThreads(): typeof import("node:worker_threads") {
  return process.getBuiltinModule("node:worker_threads");
}

/** Node.js built-ins that only real test nodes need, loaded in the same way as in ../builtins.ts. */
/* eslint-disable @typescript-eslint/no-require-imports */
const builtin = (process as Partial<typeof process>).getBuiltinModule;

export const { spawn } =
  builtin?.("node:child_process") ?? (require("node:child_process") as typeof import("node:child_process"));
export const fs: typeof import("node:fs") = builtin?.("node:fs") ?? (require("node:fs") as typeof import("node:fs"));
export const { createRequire } = builtin?.("node:module") ?? (require("node:module") as typeof import("node:module"));
export const { createServer } = builtin?.("node:net") ?? (require("node:net") as typeof import("node:net"));
export const { tmpdir } = builtin?.("node:os") ?? (require("node:os") as typeof import("node:os"));
export const path: typeof import("node:path") =
  builtin?.("node:path") ?? (require("node:path") as typeof import("node:path"));

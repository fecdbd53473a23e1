#!/usr/bin/env node
// Runs the binary with the same arguments, exits with its status, and never leaves it running as an orphan.
"use strict";
const { spawn } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { constants } = require("node:os");
const { findProgram, whyUnsupported } = require("./program.js");

const NPM_CHECK_MS = 200;

/**
 * @param {string} why
 * @returns {never}
 */
function fail(why) {
  console.error(`error: ${why}`);
  process.exit(1);
}

/**
 * Stops the binary if this process is killed, which closes the pipe without writing a line.
 * @param {import("node:child_process").ChildProcess} program
 */
function endWithLauncher(program) {
  const watchdog = spawn("/bin/sh", ["-c", 'read -r _ || kill "$0"', String(program.pid)], { detached: true, stdio: ["pipe", "ignore", "ignore"] });
  watchdog.stdin.on("error", () => undefined); // The watchdog has already exited.
  program.on("exit", () => watchdog.stdin.end("\n"));
}

/**
 * npm runs a command in a shell, which doesn't forward signals, so this stops the binary when the shell or npm exits.
 * @param {import("node:child_process").ChildProcess} program
 */
function endWithNpm(program) {
  // A script that starts the binary in the background expects it to keep running.
  if (!/^["']?curfew[^&]*$/.test(process.env.npm_lifecycle_script ?? "")) return;
  const atStart = ancestors();
  const timer = setInterval(() => {
    if (ancestors() === atStart) return;
    clearInterval(timer);
    program.kill();
  }, NPM_CHECK_MS).unref();
}

/** The id of the parent and, if that is a shell, of its parent. */
function ancestors() {
  try {
    return `${process.ppid} ${/^\d+ \(sh\) \S (\d+)/.exec(readFileSync(`/proc/${process.ppid}/stat`, "utf8"))?.[1] ?? ""}`;
  } catch {
    return String(process.ppid); // macOS has no /proc, and its shell replaces itself with the command.
  }
}

function main() {
  const path = findProgram();
  for (const signal of /** @type {const} */ (["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"])) process.on(signal, () => program.kill(signal));
  const program = spawn(path, process.argv.slice(2), { stdio: "inherit" });
  program.on("error", (error) => fail(whyUnsupported() ?? `cannot run ${path}: ${error.message}`));
  program.on("exit", (code, signal) => {
    process.exitCode = signal === null ? code ?? 1 : 128 + constants.signals[signal];
  });
  if (program.pid === undefined) return;
  endWithLauncher(program);
  endWithNpm(program);
}

try {
  main();
} catch (error) {
  fail(error instanceof Error ? error.message : String(error));
}

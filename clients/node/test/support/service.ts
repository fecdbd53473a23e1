/** Runs a verifier in a separate process, which can be stopped and blocked. */
import { spawn, type ChildProcessByStdio } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";

const SCRIPT = join(__dirname, "service-process.mjs");

export class Service implements AsyncDisposable {
  readonly #process: ChildProcessByStdio<Writable, Readable, null>;
  readonly #lines: AsyncIterator<string>;

  private constructor(settings: object) {
    this.#process = spawn(process.execPath, [SCRIPT, JSON.stringify(settings)], { stdio: ["pipe", "pipe", "inherit"] });
    this.#lines = createInterface(this.#process.stdout)[Symbol.asyncIterator]();
  }

  /** Starts the process, and waits until its verifier is ready. */
  static async start(settings: object): Promise<Service> {
    const service = new Service(settings);
    const line = await service.read();
    if (line !== "ready") throw new Error(`the service is not ready: ${line}`);
    return service;
  }

  /** Sends a command without waiting for the response. */
  send(command: string): void {
    this.#process.stdin.write(`${command}\n`);
  }

  /** Returns the next line of output. */
  async read(): Promise<string> {
    const line = await this.#lines.next();
    return line.done === true ? "the process has ended" : line.value;
  }

  /** Sends a command and returns the response. */
  async request(command: string): Promise<string> {
    this.send(command);
    return this.read();
  }

  signal(name: NodeJS.Signals): void {
    this.#process.kill(name);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const exited = once(this.#process, "exit");
    this.#process.kill("SIGKILL");
    await exited;
  }
}

/** Real nodes for the tests. */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type RevokeRequest, type SessionsEnded } from "../../src/index.js";
import { type RunningNode, startNodes } from "../../src/testing/node.js";

const TIMEOUT_MS = 20_000;

/** The binary under test. */
export const binary = resolve(process.env.CURFEW_BIN ?? "../../target/debug/curfew");

/** The reason to skip tests that need a node, or `false` if the binary exists. */
export const missingBinary: string | false = existsSync(binary)
  ? false
  : "no node: set CURFEW_BIN, or run `cargo build`";

/** Polls until the condition is true, or rejects on timeout. */
export async function waitUntil(
  description: string,
  condition: () => boolean | Promise<boolean>,
  timeoutMs = TIMEOUT_MS,
): Promise<void> {
  const deadline = performance.now() + timeoutMs;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`not within ${timeoutMs} ms: ${description}`);
    await sleep(5);
  }
}

export class Cluster implements AsyncDisposable {
  readonly nodes: readonly RunningNode[];
  readonly urls: string[];
  readonly adminUrl: string;
  readonly apiKey: string;
  readonly client: Client;

  private constructor(nodes: readonly RunningNode[]) {
    this.nodes = nodes;
    this.urls = nodes.map((node) => node.url);
    this.adminUrl = nodes[0]?.adminUrl ?? "";
    this.apiKey = nodes[0]?.apiKey ?? "";
    this.client = new Client(this.settings);
  }

  static async start(size: 1 | 3 = 1, settings: Record<string, string> = {}): Promise<Cluster> {
    return new Cluster(await startNodes(size, { program: binary, settings }));
  }

  get settings(): { nodes: string[]; apiKey: string } {
    return { nodes: this.urls, apiKey: this.apiKey };
  }

  /** Revokes sessions, and waits until no node and no verifier accepts them. */
  revoke(request: Omit<RevokeRequest, "confirm">): Promise<SessionsEnded> {
    return this.client.revoke({ ...request, confirm: "everywhere" });
  }

  /** Sends a request to the admin listener of the first node. */
  async admin(method: string, path: string, body?: object): Promise<unknown> {
    const headers = { authorization: `Bearer ${this.apiKey}`, "content-type": "application/json" };
    const response = await fetch(`${this.adminUrl}${path}`, {
      method,
      headers,
      body: body === undefined ? null : JSON.stringify(body),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    return text === "" ? null : JSON.parse(text);
  }

  /** Kills all nodes, and deletes their data. */
  async stop(): Promise<void> {
    this.client.close();
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }
}

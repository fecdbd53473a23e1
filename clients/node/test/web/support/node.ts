import { type ChildProcess, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { Client } from "../../../src/index.js";

/** The program to test with, or `null`. */
export const binary = [process.env.CURFEW_BIN, resolve("../../target/debug/curfew")].find((path) => path !== undefined && existsSync(path)) ?? null;
/** Why the tests with real nodes cannot run, or `false`. */
export const skip = binary === null && "no node: set CURFEW_BIN to the program, or build it with `cargo build`";

const START_MS = 20_000;

/** A real node, or several that form a cluster. */
export interface TestCluster {
  readonly urls: readonly string[];
  readonly adminUrl: string;
  readonly apiKey: string;
  readonly client: Client;
  readonly kill: (index: number) => Promise<void>;
  readonly start: (index: number) => Promise<void>;
  readonly stop: () => Promise<void>;
}

/** Starts a cluster on free ports, with its data in a temporary folder. */
export async function startCluster(count = 1): Promise<TestCluster> {
  const folder = await mkdtemp(join(tmpdir(), "curfew-web-"));
  const nodes = await Promise.all(Array.from({ length: count }, async (_, index) => ({ id: index + 1, ports: await freePorts(3) })));
  const peers = nodes.map(({ id, ports: [api, , peer] }) => `{ id = ${id}, peer = "127.0.0.1:${peer}", api = "127.0.0.1:${api}" }`);
  const apiKey = "cfk_test_of_the_web_part_0123456789abcdef";
  const processes: (ChildProcess | undefined)[] = [];
  const urls = nodes.map(({ ports }) => `http://127.0.0.1:${ports[0]}`);

  const start = async (index: number): Promise<void> => {
    const { id, ports } = nodes[index] ?? { id: 0, ports: [] };
    const listeners = ["api", "admin", "peer"].map((name, at) => `[${name}]\nlisten = "127.0.0.1:${ports[at]}"\n`);
    const members = count === 1 ? "" : `[cluster]\nissuer = "${urls[0] ?? ""}"\npeers = [${peers.join(", ")}]\n`;
    const config = join(folder, `node-${id}.toml`);
    await writeFile(config, `[node]\nid = ${id}\n${listeners.join("")}${members}`);
    const env = { ...process.env, CURFEW_ROOT_KEY: apiKey, CURFEW_CLUSTER_SECRET: "c".repeat(43) };
    processes[index] = spawn(binary ?? "", ["serve", "--config", config, "--data-dir", join(folder, `data-${id}`)], { env, stdio: "ignore" });
    await until(async () => (await fetch(`${urls[index] ?? ""}/readyz`)).ok);
  };
  const kill = async (index: number): Promise<void> => {
    const child = processes[index];
    if (child?.exitCode !== null || child.signalCode !== null) return;
    const exited = new Promise((exit) => child.once("exit", exit));
    child.kill("SIGKILL");
    await exited;
  };
  await Promise.all(nodes.map((_, index) => start(index)));
  return {
    urls,
    adminUrl: `http://127.0.0.1:${nodes[0]?.ports[1]}`,
    apiKey,
    client: new Client({ nodes: urls, apiKey }),
    kill,
    start,
    stop: async () => {
      await Promise.all(nodes.map((_, index) => kill(index)));
      await rm(folder, { recursive: true, force: true });
    },
  };
}

/** Waits until a condition is true. */
export async function until(condition: () => boolean | Promise<boolean>, timeoutMs = START_MS): Promise<void> {
  const end = Date.now() + timeoutMs;
  while (Date.now() < end) {
    if (await Promise.resolve(condition()).catch(() => false)) return;
    await new Promise((wait) => setTimeout(wait, 20));
  }
  throw new Error(`not true after ${timeoutMs} ms: ${condition.toString()}`);
}

/** Ports on which nothing listens at this moment. */
export async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer());
  const ports = await Promise.all(
    servers.map(async (server) => {
      await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening));
      const address = server.address();
      return typeof address === "object" && address !== null ? address.port : 0;
    }),
  );
  await Promise.all(servers.map((server) => new Promise((closed) => server.close(closed))));
  return ports;
}

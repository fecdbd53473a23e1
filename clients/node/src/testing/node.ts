/** Runs real nodes for tests, using free ports and temporary directories. */
import type { ChildProcess } from "node:child_process";
import type { AddressInfo } from "node:net";
import { http, randomBytes, sleep } from "../builtins.js";
import { globalState } from "../fake-cluster-hook.js";
import { createServer, fs, path, spawn, tmpdir } from "./builtins.js";
import { checkOptions } from "../options.js";
import { findBinary } from "./binary.js";

const START_TIMEOUT_MS = 60_000;
const START_ATTEMPTS = 3;
const LOG_TAIL_LENGTH = 3000;

/**
 * Kills the node and deletes its data when stdin closes, even if the test process crashed. Each input line is the
 * node's current PID, or empty if the node has exited.
 */
const WATCHDOG = `
while read -r line; do node=$line; done
[ -z "$node" ] || kill -KILL "$node"
rm -rf "$0" || { sleep 1; rm -rf "$0"; }
`;

export interface NodeOptions {
  /** Also opens the Redis-compatible endpoint and its Sentinel. */
  readonly redis?: boolean;
  /** The path of the `curfew` binary. Default: `CURFEW_BIN`, then the `curfew-server` package, then `PATH`. */
  readonly program?: string;
  /** Environment variables for the node, such as `CURFEW__LOG__LEVEL`. The node inherits no Curfew variables. */
  readonly settings?: Readonly<Record<string, string>>;
}

/** The host and port of each listener. */
interface Addresses {
  readonly api: string;
  readonly admin: string;
  readonly peer: string;
  readonly redis?: string;
  readonly sentinel?: string;
}

/**
 * Starts a real node and waits until it is ready. It runs until `stop()` is called or this process exits. Clients,
 * verifiers, and middleware that you create while it runs do not use the fake cluster.
 */
export async function startNode(options: NodeOptions = {}): Promise<RunningNode> {
  const [node] = (await startNodes(1, options)) as [RunningNode];
  return node;
}

/** A node that runs in a separate process. */
export class RunningNode {
  /** The address of the HTTP API. */
  readonly url: string;
  /** The address of the admin API and the console. */
  readonly adminUrl: string;
  /** The root API key. */
  readonly apiKey: string;
  /** The URL for Redis clients, including the API key. `null` without the `redis` option. */
  readonly redisUrl: string | null;
  readonly #sentinel: string | undefined;
  readonly #binary: string;
  readonly #environment: NodeJS.ProcessEnv;
  readonly #directory = fs.mkdtempSync(path.join(tmpdir(), "curfew-node-"));
  readonly #watchdog = spawn("/bin/sh", ["-c", WATCHDOG, this.#directory], {
    detached: true,
    stdio: ["pipe", "ignore", "ignore"],
  });
  #process: ChildProcess | null = null;
  #isStopped = false;

  /** @internal */
  constructor(binary: string, { api, admin, redis, sentinel }: Addresses, environment: NodeJS.ProcessEnv) {
    this.url = `http://${api}`;
    this.adminUrl = `http://${admin}`;
    this.apiKey = environment.CURFEW_ROOT_KEY ?? "";
    this.redisUrl = redis === undefined ? null : `redis://:${this.apiKey}@${redis}`;
    this.#sentinel = sentinel;
    this.#binary = binary;
    this.#environment = environment;
    this.#watchdog.unref();
    globalState.realNodes = (globalState.realNodes ?? 0) + 1;
  }

  /**
   * The environment variables that connect an application. Unused ones are empty, to override those of a real cluster.
   */
  get environment(): Record<string, string> {
    return {
      CURFEW_URL: this.url,
      CURFEW_API_KEY: this.apiKey,
      CURFEW_KEY_FILE: "",
      CURFEW_AUDIENCE: this.#environment.CURFEW__CLUSTER__DEFAULT_AUDIENCE ?? "curfew",
      CURFEW_ISSUER: this.#environment.CURFEW__CLUSTER__ISSUER ?? "",
      CURFEW_CA_FILE: "",
      REDIS_URL: this.redisUrl ?? "",
      REDIS_SENTINELS: this.#sentinel ?? "",
      REDIS_SENTINEL_NAME: this.#sentinel === undefined ? "" : "curfew",
    };
  }

  /** Sends a signal, such as `SIGSTOP`. */
  signal(name: `SIG${string}`): void {
    if (this.#process === null) throw new Error("the node is not running; call restart() first");
    this.#process.kill(name as NodeJS.Signals);
  }

  /** Kills the node but keeps its data. */
  async kill(): Promise<void> {
    const child = this.#process;
    if (child === null) return;
    child.kill("SIGKILL");
    await waitForExit(child);
    this.#process = null;
  }

  /** Restarts the node with the same data and ports, and waits until it is ready. */
  async restart(): Promise<void> {
    await this.kill();
    if (this.#isStopped) throw new Error("the node was stopped, and its data was deleted; start a new one");
    const child = this.#spawn();
    const deadline = performance.now() + START_TIMEOUT_MS;
    // The authenticated request fails if another test's node has taken the port.
    while (!((await this.#respondsOk("/readyz")) && (await this.#respondsOk("/admin/v1/policy")))) {
      if (hasExited(child)) throw this.#startupError(`exited with status ${child.exitCode ?? child.signalCode ?? ""}`);
      if (performance.now() > deadline) throw this.#startupError(`is not ready after ${START_TIMEOUT_MS / 1000} s`);
      await sleep(20);
    }
  }

  /** Kills the node and deletes its data. */
  async stop(): Promise<void> {
    if (!this.#isStopped) globalState.realNodes = (globalState.realNodes ?? 1) - 1;
    this.#isStopped = true;
    await this.kill();
    this.#watchdog.stdin.end();
    await waitForExit(this.#watchdog);
  }

  #spawn(): ChildProcess {
    const log = fs.openSync(path.join(this.#directory, "log"), "w");
    const child = spawn(this.#binary, ["serve", "--data-dir", path.join(this.#directory, "data")], {
      env: this.#environment,
      stdio: ["ignore", log, log],
    });
    fs.closeSync(log);
    child.on("error", (error) => {
      fs.appendFileSync(path.join(this.#directory, "log"), error.message);
    });
    child.on("exit", () => this.#watchdog.stdin.write("\n"));
    this.#watchdog.stdin.write(`${child.pid ?? ""}\n`);
    child.unref();
    return (this.#process = child);
  }

  /** Avoids `fetch`, which tests often mock. */
  #respondsOk(route: string): Promise<boolean> {
    return new Promise((resolve) => {
      const options = { agent: false, timeout: 5000, headers: { authorization: `Bearer ${this.apiKey}` } };
      const request = http.get(this.adminUrl + route, options, (response) => {
        resolve(response.resume().statusCode === 200);
      });
      request.on("timeout", () => request.destroy());
      request.on("error", () => {
        resolve(false);
      });
    });
  }

  #startupError(reason: string): Error {
    const log = this.#isStopped
      ? ""
      : fs.readFileSync(path.join(this.#directory, "log"), "utf8").slice(-LOG_TAIL_LENGTH);
    return new Error(`the node ${this.#binary} ${reason}. Its log:\n${log}`);
  }
}

/** @internal Like `startNode`, for nodes that form a cluster. */
export async function startNodes(count: number, options: NodeOptions = {}): Promise<RunningNode[]> {
  checkOptions("startNode", options, ["program", "redis", "settings"]);
  const binary = findBinary(options.program);
  for (let attempt = 1; ; attempt++) {
    const nodes = await nodesOnFreePorts(count, binary, options);
    try {
      await Promise.all(nodes.map((node) => node.restart()));
      return nodes;
    } catch (error) {
      await Promise.all(nodes.map((node) => node.stop()));
      // Another process can take a free port before the node does.
      if (!String(error).includes("in use") || attempt === START_ATTEMPTS) throw error;
    }
  }
}

async function nodesOnFreePorts(
  count: number,
  binary: string,
  { redis = false, settings }: NodeOptions,
): Promise<RunningNode[]> {
  const ports = await freePorts(5 * count);
  const nextAddress = (): string => `127.0.0.1:${ports.pop() ?? 0}`;
  const members = Array.from({ length: count }, () => ({
    api: nextAddress(),
    admin: nextAddress(),
    peer: nextAddress(),
    ...(redis ? { redis: nextAddress(), sentinel: nextAddress() } : {}),
  }));
  const shared = {
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("CURFEW_"))),
    CURFEW_ROOT_KEY: `cfk_${randomBytes(24).toString("hex")}`,
    CURFEW_CLUSTER_SECRET: randomBytes(32).toString("base64url"),
    CURFEW__CLUSTER__ISSUER: `http://${members[0]?.api ?? ""}`,
    CURFEW__CLUSTER__PEERS: `[${members.map(({ peer, api }, index) => `{id=${index + 1},peer="${peer}",api="${api}"}`).join()}]`,
    ...settings,
  };
  return members.map((addresses, index) => {
    const listeners = Object.entries(addresses).map(
      ([name, address]) => [`CURFEW__${name.toUpperCase()}__LISTEN`, address] as const,
    );
    return new RunningNode(binary, addresses, {
      ...shared,
      ...Object.fromEntries(listeners),
      CURFEW__NODE__ID: String(index + 1),
    });
  });
}

/** @internal Returns ports that are currently unused. */
export async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer());
  await Promise.all(
    servers.map(
      (server) => new Promise<void>((resolve, reject) => server.on("error", reject).listen(0, "127.0.0.1", resolve)),
    ),
  );
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return ports;
}

function hasExited(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null;
}

async function waitForExit(child: ChildProcess): Promise<void> {
  if (hasExited(child)) return;
  child.ref();
  await new Promise((resolve) => child.once("close", resolve));
}

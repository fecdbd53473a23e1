/** Fetches the public keys of the cluster: at the start, when they have changed, and every five minutes. */
import type { Caller } from "./caller.js";
import type { Core } from "../core.js";
import { JWKS_MAX_BYTES, readKeys } from "../tokens/keys.js";
import { Message } from "../feed/messages.js";
import { about, Pause } from "./wait.js";

const AGAIN_MS = 300_000;
/** The pauses after a failure, in milliseconds. They double with every further failure. */
const FAILED_PAUSE_MS = { min: 200, max: 5_000 };

/** What became of a fetch. `outdated`: the keys have changed meanwhile. `stale`: the node may lack some. */
type Fetched = "current" | "outdated" | "stale" | "nothing";

export class KeyRefresher {
  readonly #core: Core;
  readonly #caller: Caller;
  /** The nodes to ask, the best one first. */
  readonly #nodes: () => readonly URL[];
  /** Whether to ask the nodes for the issuer too. */
  readonly #needsIssuer: boolean;
  readonly #changed: () => void;
  readonly #pause = new Pause();

  constructor(core: Core, caller: Caller, nodes: () => readonly URL[], needsIssuer: boolean, changed: () => void) {
    this.#core = core;
    this.#caller = caller;
    this.#nodes = nodes;
    this.#needsIssuer = needsIssuer;
    this.#changed = changed;
  }

  /** Fetches the keys now if they are due. */
  wake(): void {
    if (this.#core.keyRequests.isDue) this.#pause.wake();
  }

  /** A node can be reached. Without any key, the verifier refuses every JWT, so try again at once. */
  connected(): void {
    if (!this.#core.hasKeys) this.#pause.wake();
  }

  /** Keeps the keys until the signal ends it. */
  async run(signal: AbortSignal): Promise<void> {
    let failures = 0;
    while (!signal.aborted) {
      this.#core.keyRequests.begun();
      const fetched = await this.#fetch();
      if (fetched === "outdated") continue;
      this.#changed();
      failures = fetched === "current" ? 0 : failures + 1;
      const pauseMs = failures === 0 ? AGAIN_MS : Math.min(FAILED_PAUSE_MS.min * 2 ** (failures - 1), FAILED_PAUSE_MS.max);
      await this.#pause.wait(about(pauseMs), signal);
    }
  }

  async #fetch(): Promise<Fetched> {
    let stale: Buffer | null = null;
    for (const node of this.#nodes()) {
      try {
        if (this.#needsIssuer) await this.#fetchIssuer(node);
        const { headers, body } = await this.#caller.getPublic(node, "/.well-known/jwks.json?alg=all", JWKS_MAX_BYTES);
        if (this.#core.keyRequests.isDue) return "outdated";
        if (headers["curfew-stale"] === "true") stale = body;
        else if (this.#use(body)) return "current";
      } catch {
        // The next node may do better.
      }
    }
    return stale !== null && !this.#core.hasKeys && this.#use(stale) ? "stale" : "nothing";
  }

  #use(body: Buffer): boolean {
    try {
      this.#core.setKeys(readKeys(body));
      return true;
    } catch {
      return false;
    }
  }

  async #fetchIssuer(node: URL): Promise<void> {
    const { body } = await this.#caller.getPublic(node, "/.well-known/openid-configuration", 65_536);
    this.#core.setIssuer(Message.parse(body.toString("utf8")).text("issuer"));
  }
}

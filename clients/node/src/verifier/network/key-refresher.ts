/** Fetches the cluster's public keys at startup, when they change, and at least every five minutes. */
import type { FeedClient } from "./feed-client.js";
import type { Core } from "../core.js";
import { JWKS_MAX_BYTES, parseJwks } from "../tokens/keys.js";
import { Message } from "../feed/messages.js";
import { withJitter, WakeableTimer } from "./wait.js";

const REFRESH_INTERVAL_MS = 300_000;
const BACKOFF_MS = { min: 200, max: 5_000 };

/** `outdated` means that the keys changed during the fetch. `stale` means that the node may be missing keys. */
type FetchOutcome = "current" | "outdated" | "stale" | "nothing";

export class KeyRefresher {
  readonly #core: Core;
  readonly #client: FeedClient;
  /** Returns the nodes in order of preference. */
  readonly #nodes: () => readonly URL[];
  /** Whether to ask the nodes for the issuer too. */
  readonly #needsIssuer: boolean;
  readonly #onChange: () => void;
  readonly #timer = new WakeableTimer();

  constructor(core: Core, client: FeedClient, nodes: () => readonly URL[], needsIssuer: boolean, onChange: () => void) {
    this.#core = core;
    this.#client = client;
    this.#nodes = nodes;
    this.#needsIssuer = needsIssuer;
    this.#onChange = onChange;
  }

  /** Starts a fetch immediately if one is due. */
  wake(): void {
    if (this.#core.keyFetch.isDue) this.#timer.wake();
  }

  /** Skips the backoff if the verifier has no keys, because it rejects every JWT until it does. */
  onConnect(): void {
    if (!this.#core.hasKeys) this.#timer.wake();
  }

  /** Runs until the signal aborts. */
  async run(signal: AbortSignal): Promise<void> {
    let failures = 0;
    while (!signal.aborted) {
      this.#core.keyFetch.beginFetch();
      const outcome = await this.#fetch();
      if (outcome === "outdated") continue;
      this.#onChange();
      failures = outcome === "current" ? 0 : failures + 1;
      const delayMs =
        failures === 0 ? REFRESH_INTERVAL_MS : Math.min(BACKOFF_MS.min * 2 ** (failures - 1), BACKOFF_MS.max);
      await this.#timer.wait(withJitter(delayMs), signal);
    }
  }

  async #fetch(): Promise<FetchOutcome> {
    let staleJwks: Buffer | null = null;
    for (const node of this.#nodes()) {
      try {
        if (this.#needsIssuer) await this.#fetchIssuer(node);
        const { headers, body } = await this.#client.getPublic(node, "/.well-known/jwks.json?alg=all", JWKS_MAX_BYTES);
        if (this.#core.keyFetch.isDue) return "outdated";
        if (headers["curfew-stale"] === "true") staleJwks = body;
        else if (this.#trySetKeys(body)) return "current";
      } catch {
        // Try the next node.
      }
    }
    return staleJwks !== null && !this.#core.hasKeys && this.#trySetKeys(staleJwks) ? "stale" : "nothing";
  }

  #trySetKeys(body: Buffer): boolean {
    try {
      this.#core.setKeys(parseJwks(body));
      return true;
    } catch {
      return false;
    }
  }

  async #fetchIssuer(node: URL): Promise<void> {
    const { body } = await this.#client.getPublic(node, "/.well-known/openid-configuration", 65_536);
    this.#core.setIssuer(Message.parse(body.toString("utf8")).string("issuer"));
  }
}

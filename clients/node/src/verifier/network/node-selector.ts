/** Selects the node to follow and the delay before reconnecting. */
import { withJitter } from "./wait.js";

/** The maximum delay until every node has been tried once. */
const FIRST_ROUND_DELAY_MS = 50;
/** Applies after every node has failed. */
const FAILURE_BACKOFF_MS = { min: 100, max: 1_000 };
/** Applies after every node has rejected the API key. */
const REJECTION_BACKOFF_MS = { min: 10_000, max: 60_000 };
export const MIN_HEARTBEAT_TIMEOUT_MS = 1_000;
/** A heartbeat can always be this late without causing a timeout. */
const HEARTBEAT_GRACE_MS = 500;

export type DisconnectReason = "failed" | "rejected" | "not_fresh" | "list_needed";

export class NodeSelector {
  readonly #nodes: readonly URL[];
  #index = 0;
  /** The node to follow next, if a probe found a fresher one. */
  #preferredIndex: number | null = null;
  #failures = 0;
  #rejections = 0;

  /** Shuffles the nodes to spread verifiers across the cluster. */
  constructor(nodes: readonly URL[]) {
    const ranked = nodes.map((node) => ({ node, rank: Math.random() }));
    this.#nodes = ranked.sort((a, b) => a.rank - b.rank).map(({ node }) => node);
  }

  /** All nodes, starting with the current one. */
  get all(): readonly URL[] {
    const index = this.#index % this.#nodes.length;
    return [...this.#nodes.slice(index), ...this.#nodes.slice(0, index)];
  }

  /** Whether every node has rejected the API key. */
  get isApiKeyRejected(): boolean {
    return this.#rejections >= this.#nodes.length;
  }

  /** Selects this node for the next connection. */
  prefer(node: URL): void {
    this.#preferredIndex = this.#nodes.indexOf(node);
  }

  resetBackoff(): void {
    this.#failures = 0;
    this.#rejections = 0;
  }

  /** Selects the next node and returns the delay before connecting, in milliseconds. */
  next(reason: DisconnectReason): number {
    if (reason === "list_needed") return withJitter(FIRST_ROUND_DELAY_MS);
    this.#index = this.#preferredIndex ?? this.#index + 1;
    this.#preferredIndex = null;
    if (reason === "not_fresh") return 0;
    if (reason === "rejected") return this.#backoffMs(++this.#rejections, REJECTION_BACKOFF_MS);
    return this.#backoffMs(++this.#failures, FAILURE_BACKOFF_MS);
  }

  #backoffMs(attempts: number, { min, max }: { min: number; max: number }): number {
    const exponent = attempts - this.#nodes.length;
    return exponent < 0 ? Math.random() * FIRST_ROUND_DELAY_MS : withJitter(Math.min(min * 2 ** exponent, max));
  }
}

/**
 * Returns how long to wait for a lease renewal before probing other nodes. This is normally three heartbeats, capped at
 * half of `max_staleness` so that probing starts while the lease is still valid.
 */
export function heartbeatTimeoutMs(heartbeatMs: number, maxStalenessMs: number): number {
  return Math.max(
    Math.min(Math.max(heartbeatMs * 3, MIN_HEARTBEAT_TIMEOUT_MS), maxStalenessMs / 2),
    heartbeatMs + HEARTBEAT_GRACE_MS,
  );
}

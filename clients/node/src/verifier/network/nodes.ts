/** Decides which node to follow, and how long to wait before the next one. */
import { withJitter } from "./wait.js";

/** The longest pause while the other nodes are tried once, in milliseconds. */
const FIRST_ROUND_DELAY_MS = 50;
/** The pauses after each node has failed once. They double with every further failure. */
const FAILURE_BACKOFF_MS = { min: 100, max: 1_000 };
/** The pauses after each node has refused the API key. */
const REJECTION_BACKOFF_MS = { min: 10_000, max: 60_000 };
/** The verifier looks for a better node after three missing heartbeats, but not before this time, in milliseconds. */
export const MIN_HEARTBEAT_TIMEOUT_MS = 1_000;
/** How late any heartbeat may be, in milliseconds. */
const HEARTBEAT_GRACE_MS = 500;

/** Why the verifier leaves a node. */
export type DisconnectReason = "failed" | "rejected" | "not_fresh" | "list_needed";

export class NodeSelector {
  readonly #nodes: readonly URL[];
  #index = 0;
  /** The node to follow next, if it is known to be better than the current one. */
  #preferredIndex: number | null = null;
  #failures = 0;
  #rejections = 0;

  /** A random order, so that not all verifiers follow the same node. */
  constructor(nodes: readonly URL[]) {
    const ranked = nodes.map((node) => ({ node, rank: Math.random() }));
    this.#nodes = ranked.sort((a, b) => a.rank - b.rank).map(({ node }) => node);
  }

  /** All nodes, the current one first. */
  get all(): readonly URL[] {
    const index = this.#index % this.#nodes.length;
    return [...this.#nodes.slice(index), ...this.#nodes.slice(0, index)];
  }

  /** Whether each node has refused the API key. */
  get isApiKeyRejected(): boolean {
    return this.#rejections >= this.#nodes.length;
  }

  /** Makes this node the next one. */
  prefer(node: URL): void {
    this.#preferredIndex = this.#nodes.indexOf(node);
  }

  /** The current node was useful, so earlier failures count no more. */
  resetBackoff(): void {
    this.#failures = 0;
    this.#rejections = 0;
  }

  /** Selects the next node. Returns the pause before it, in milliseconds. */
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
 * How long a node may send nothing that keeps the verifier fresh, in milliseconds. After half of `max_staleness`, the
 * verifier looks for another node, while its lease is still valid.
 */
export function heartbeatTimeoutMs(heartbeatMs: number, maxStalenessMs: number): number {
  return Math.max(Math.min(Math.max(heartbeatMs * 3, MIN_HEARTBEAT_TIMEOUT_MS), maxStalenessMs / 2), heartbeatMs + HEARTBEAT_GRACE_MS);
}

/** Decides which node to follow, and how long to wait before the next one. */
import { about } from "./wait.js";

/** The longest pause while the other nodes are tried once, in milliseconds. */
const FIRST_PAUSE_MS = 50;
/** The pauses after each node has failed once. They double with every further failure. */
const FAILED_PAUSE_MS = { min: 100, max: 1_000 };
/** The pauses after each node has refused the API key. */
const REFUSED_PAUSE_MS = { min: 10_000, max: 60_000 };
/** The verifier looks for a better node after three missing heartbeats, but not before this time, in milliseconds. */
export const PATIENCE_MIN_MS = 1_000;
/** How late any heartbeat may be, in milliseconds. */
const LATE_MAX_MS = 500;

/** Why the verifier leaves a node. */
export type Left = "failed" | "refused" | "not_fresh" | "list_needed";

export class NodeOrder {
  readonly #nodes: readonly URL[];
  #at = 0;
  /** The node to follow next, if it is known to be better than the current one. */
  #better: number | null = null;
  #failed = 0;
  #refused = 0;

  /** A random order, so that not all verifiers follow the same node. */
  constructor(nodes: readonly URL[]) {
    const drawn = nodes.map((node) => ({ node, draw: Math.random() }));
    this.#nodes = drawn.sort((one, other) => one.draw - other.draw).map(({ node }) => node);
  }

  /** All nodes, the current one first. */
  get all(): readonly URL[] {
    const at = this.#at % this.#nodes.length;
    return [...this.#nodes.slice(at), ...this.#nodes.slice(0, at)];
  }

  /** Whether each node has refused the API key. */
  get isKeyRefused(): boolean {
    return this.#refused >= this.#nodes.length;
  }

  /** Makes this node the next one. */
  prefer(node: URL): void {
    this.#better = this.#nodes.indexOf(node);
  }

  /** The current node was useful, so earlier failures count no more. */
  wasUseful(): void {
    [this.#failed, this.#refused] = [0, 0];
  }

  /** Selects the next node. Returns the pause before it, in milliseconds. */
  next(left: Left): number {
    if (left === "list_needed") return about(FIRST_PAUSE_MS);
    [this.#at, this.#better] = [this.#better ?? this.#at + 1, null];
    if (left === "not_fresh") return 0;
    if (left === "refused") return this.#pause(++this.#refused, REFUSED_PAUSE_MS);
    return this.#pause(++this.#failed, FAILED_PAUSE_MS);
  }

  #pause(times: number, { min, max }: { min: number; max: number }): number {
    const more = times - this.#nodes.length;
    return more < 0 ? Math.random() * FIRST_PAUSE_MS : about(Math.min(min * 2 ** more, max));
  }
}

/**
 * How long a node may send nothing that keeps the verifier fresh, in milliseconds. After half of `max_staleness`, the
 * verifier looks for another node, while its lease is still valid.
 */
export function patienceMs(heartbeatMs: number, maxStalenessMs: number): number {
  return Math.max(Math.min(Math.max(heartbeatMs * 3, PATIENCE_MIN_MS), maxStalenessMs / 2), heartbeatMs + LATE_MAX_MS);
}

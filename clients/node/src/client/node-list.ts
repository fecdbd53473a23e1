/** Tracks the preferred order of the nodes and the position of the client's last write. */
export class NodeList {
  #nodes: readonly URL[];
  #position: string | null = null;

  constructor(nodes: readonly URL[]) {
    this.#nodes = nodes;
  }

  /** Sent with reads for read-your-writes consistency across nodes. */
  get position(): string | null {
    return this.#position;
  }

  /** The node that last responded comes first, and the node that last failed comes last. */
  get byPreference(): readonly URL[] {
    return this.#nodes;
  }

  recordFailure(node: URL): void {
    this.#nodes = [...this.#nodes.filter((other) => other !== node), node];
  }

  recordSuccess(node: URL, position: unknown): void {
    if (this.#nodes[0] !== node) this.#nodes = [node, ...this.#nodes.filter((other) => other !== node)];
    this.recordPosition(position);
  }

  recordPosition(position: unknown): void {
    if (typeof position === "string" && !isBefore(position, this.#position)) this.#position = position;
  }

  /** Called when the cluster was restored from a backup that predates the last write. */
  clearPosition(): void {
    this.#position = null;
  }
}

/** Returns `false` for positions from different clusters. */
function isBefore(position: string, known: string | null): boolean {
  const [cluster, index] = position.split(".");
  const [knownCluster, knownIndex] = known?.split(".") ?? [];
  return cluster === knownCluster && Number(index) < Number(knownIndex);
}

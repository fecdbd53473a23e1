/** Tracks the preferred order of the nodes and the position of the client's last write. */
export class NodeList {
  #nodes: readonly URL[];
  #position: string | null = null;

  constructor(nodes: readonly URL[]) {
    this.#nodes = nodes;
  }

  /** The position of the last write. A read that sends it shows this write, at any node. */
  get position(): string | null {
    return this.#position;
  }

  /** All nodes in the order in which to try them: first the one that has answered, last the one that has failed. */
  get byPreference(): readonly URL[] {
    return this.#nodes;
  }

  recordFailure(node: URL): void {
    this.#nodes = [...this.#nodes.filter((other) => other !== node), node];
  }

  recordSuccess(node: URL, position: string | null): void {
    if (this.#nodes[0] !== node) this.#nodes = [node, ...this.#nodes.filter((other) => other !== node)];
    if (position !== null && !isBefore(position, this.#position)) this.#position = position;
  }

  /** The cluster was restored from a copy that lacks the last write. */
  clearPosition(): void {
    this.#position = null;
  }
}

/** Whether a position is an earlier one of the same cluster. */
function isBefore(position: string, known: string | null): boolean {
  const [cluster, index] = position.split(".");
  const [knownCluster, knownIndex] = known?.split(".") ?? [];
  return cluster === knownCluster && Number(index) < Number(knownIndex);
}

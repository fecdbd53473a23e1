/**
 * Approximates an LRU cache with two generations. When the young one fills up, the old one is evicted. A lookup deletes
 * nothing, because a large `Map` becomes slow if the same key is deleted and inserted repeatedly.
 */
export class GenerationalCache<Value> {
  readonly #generationSize: number;
  readonly #sizeOf: (value: Value) => number;
  #young = new Map<string, Value>();
  #youngSize = 0;
  #old = new Map<string, Value>();

  constructor(generationSize = 10_000, sizeOf: (value: Value) => number = () => 1) {
    this.#generationSize = generationSize;
    this.#sizeOf = sizeOf;
  }

  get(key: string): Value | undefined {
    const young = this.#young.get(key);
    if (young !== undefined) return young;
    const old = this.#old.get(key);
    if (old !== undefined) this.set(key, old);
    return old;
  }

  set(key: string, value: Value): void {
    this.delete(key);
    if (this.#youngSize >= this.#generationSize)
      [this.#old, this.#young, this.#youngSize] = [this.#young, new Map<string, Value>(), 0];
    this.#young.set(key, value);
    this.#youngSize += this.#sizeOf(value);
  }

  delete(key: string): void {
    const young = this.#young.get(key);
    if (young !== undefined && this.#young.delete(key)) this.#youngSize -= this.#sizeOf(young);
    this.#old.delete(key);
  }

  clear(): void {
    this.#young.clear();
    this.#youngSize = 0;
    this.#old.clear();
  }
}

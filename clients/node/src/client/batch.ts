/** Collects the session reads, or the session writes, of one turn of the event loop. */
import { setImmediate } from "../builtins.js";

export const READ_DATA_PATH = "/v1/sessions/data/read";
export const WRITE_DATA_PATH = "/v1/sessions/data";
/** The routes that `POST /v1/batch` accepts. */
export const BATCH_PATHS = ["/v1/sessions/authenticate", READ_DATA_PATH, WRITE_DATA_PATH];

/** The node works on a full batch while this process fills the next one. */
const CALLS_MAX = 16;

export class Batcher<Item> {
  readonly #send: (items: readonly Item[]) => Promise<void>;
  readonly #queues = new Map<string, Item[]>();
  #inFlight = 0;

  /** `send` must not reject. */
  constructor(send: (items: readonly Item[]) => Promise<void>) {
    this.#send = send;
  }

  /** Items with the same key can share a batch. An item waits for the end of the turn only if a batch is in flight. */
  add(key: string, item: Item): void {
    const queue = this.#queues.get(key) ?? [];
    const isIdle = this.#inFlight === 0 && this.#queues.size === 0;
    if (!isIdle && this.#queues.size === 0) setImmediate(this.#flushAll);
    this.#queues.set(key, queue);
    if (queue.push(item) === CALLS_MAX || isIdle) this.#flush(key, queue);
  }

  readonly #flushAll = (): void => {
    for (const [key, queue] of this.#queues) this.#flush(key, queue);
  };

  #flush(key: string, queue: readonly Item[]): void {
    this.#queues.delete(key);
    this.#inFlight++;
    void this.#send(queue).then(() => this.#inFlight--);
  }
}

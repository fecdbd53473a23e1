/** Collects concurrent session reads, or session writes, because an HTTP request costs more than the calls in it. */
import { setImmediate } from "../builtins.js";

export const READ_DATA_PATH = "/v1/sessions/data/read";
export const WRITE_DATA_PATH = "/v1/sessions/data";
/** The routes that `POST /v1/batch` accepts. */
export const BATCH_PATHS = ["/v1/sessions/authenticate", READ_DATA_PATH, WRITE_DATA_PATH];

/** The node works on a full batch while this process fills the next one. */
const CALLS_MAX = 32;
/** Limits how long a slow batch can delay the next one. */
const WAIT_MAX_MS = 10;

export class Batcher<Item> {
  readonly #send: (items: readonly Item[]) => Promise<void>;
  readonly #queues = new Map<string, Item[]>();
  /** The latest batch of each key, until it returns. */
  readonly #inFlight = new Map<string, readonly Item[]>();

  /** `send` must not reject. */
  constructor(send: (items: readonly Item[]) => Promise<void>) {
    this.#send = send;
  }

  /** Items with the same key can share a batch, which waits for the previous one, or else for the end of the turn. */
  add(key: string, item: Item): void {
    const queue = this.#queues.get(key) ?? [];
    this.#queues.set(key, queue);
    if (queue.push(item) === CALLS_MAX) this.#flush(key, queue);
    else if (queue.length === 1 && this.#inFlight.has(key)) setTimeout(this.#flush, WAIT_MAX_MS, key, queue).unref();
    else if (queue.length === 1) setImmediate(this.#flush, key, queue);
  }

  readonly #flush = (key: string, queue: readonly Item[] | undefined): void => {
    if (queue === undefined || queue !== this.#queues.get(key)) return;
    this.#queues.delete(key);
    this.#inFlight.set(key, queue);
    void this.#send(queue).then(() => {
      if (this.#inFlight.get(key) === queue && this.#inFlight.delete(key)) this.#flush(key, this.#queues.get(key));
    });
  };
}

import { decodeValue, encodeValue } from "./entries.js";
import type { DataStore } from "./store.js";

/**
 * The types of the values in session data. They aren't checked at run time. To declare your keys, write:
 *
 *     declare module "curfew/web" {
 *       interface SessionValues { cart: string[] }
 *     }
 */
// eslint-disable-next-line @typescript-eslint/consistent-indexed-object-style -- Only an interface can be augmented.
export interface SessionValues {
  [key: string]: unknown;
}

type StoreAccess = <Result>(action: (store: DataStore) => Promise<Result>) => Promise<Result>;

/** JSON values that are stored with the session, even before login. Each change is saved before its promise resolves. */
export class SessionData {
  readonly #access: StoreAccess;

  /** @internal */
  constructor(access: StoreAccess) {
    this.#access = access;
    // In strict mode, `data.cart = []` then throws instead of being lost.
    Object.freeze(this);
  }

  /** Returns a copy of the value, or `undefined` if there is none. */
  get<Key extends string>(key: Key): Promise<SessionValues[Key] | undefined> {
    return this.#run(key, async (store) => (await store.read()).get(key));
  }

  /** Stores a value. If the request has no session, this creates an anonymous one. */
  async set<Key extends string>(key: Key, value: SessionValues[Key]): Promise<void> {
    const text = encodeValue(value);
    await this.#run(key, (store) => store.write(new Map([[key, text]])).then(() => undefined));
  }

  /** Removes a value and returns it. If several requests remove it concurrently, only one receives it. */
  remove<Key extends string>(key: Key): Promise<SessionValues[Key] | undefined> {
    return this.#run(key, async (store) => (await store.update(key, () => undefined)).before);
  }

  /** Replaces a value atomically, and returns the new one. `change` runs again if another request changes this key first. */
  update<Key extends string>(
    key: Key,
    change: (value: SessionValues[Key] | undefined) => SessionValues[Key],
  ): Promise<SessionValues[Key]> {
    const changeText = (text: string | undefined): string => {
      const changed = encodeValue(change(decodeValue(text)));
      if (changed === undefined) throw new TypeError("update: the function must return the new value");
      return changed;
    };
    return this.#run(key, async (store) => (await store.update(key, changeText)).after);
  }

  #run<Value>(key: unknown, action: (store: DataStore) => Promise<string | undefined>): Promise<Value> {
    return this.#access(async (store) => {
      if (typeof key !== "string") throw new TypeError("a session data key must be a string");
      return decodeValue(await action(store)) as Value;
    });
  }
}

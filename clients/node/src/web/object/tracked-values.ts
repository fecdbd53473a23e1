import { decodeValue, encodeValue, type Entries } from "../data/entries.js";
import type { Values } from "./users.js";

/** Records which keys a handler uses, so that a save encodes only those. */
export class TrackedValues {
  /** The object that the handler uses. */
  readonly proxy: Values;
  /** The same values, without tracking. */
  readonly values: Values;
  /** The keys that were assigned or deleted since the last save. */
  readonly assigned = new Set<string>();
  /** The keys that were assigned, even before the last save. */
  readonly #written = new Set<string>();
  /** The keys whose objects the handler has seen, and can therefore change in place. */
  readonly #exposed = new Set<string>();
  /** The keys that were assigned their own object, as in `session.flash = session.flash || {}`. */
  readonly #reassigned = new Set<string>();
  /** The keys that came from a copy of the whole previous object, such as Passport's `keepSessionInfo` makes. */
  readonly #copied = new Set<string>();
  /** The key that was just read, if the keys have been listed since the object was replaced. */
  #copying: string | null | undefined;

  constructor(values: Values, previous: TrackedValues | undefined, onAssign: (key: string) => void) {
    this.values = values;
    if (previous !== undefined) previous.#copying = undefined;
    this.proxy = new Proxy(values, {
      get: (target, key, receiver) => {
        const value: unknown = Reflect.get(target, key, receiver);
        if (typeof key !== "string" || !Object.hasOwn(target, key)) return value;
        if (typeof value === "object" && value !== null && !this.#exposed.has(key)) {
          this.#exposed.add(key);
          trackFields(value);
        }
        if (this.#copying !== undefined) this.#copying = key;
        return value;
      },
      ownKeys: (target) => {
        this.#copying = null;
        return Reflect.ownKeys(target);
      },
      defineProperty: (target, key, descriptor) => {
        if (typeof key !== "string") return Reflect.defineProperty(target, key, descriptor);
        const isSameObject = typeof descriptor.value === "object" && descriptor.value === target[key];
        if (!Reflect.defineProperty(target, key, descriptor)) return false;
        if (isSameObject && descriptor.value !== null) this.#reassigned.add(key);
        else for (const keys of [this.assigned, this.#written]) keys.add(key);
        this.#exposed.add(key);
        if (previous !== undefined && previous.#copying === key) {
          previous.#copying = null;
          this.#copied.add(key);
        } else if (!isSameObject) this.#copied.delete(key);
        onAssign(key);
        return true;
      },
      deleteProperty: (target, key) => {
        if (typeof key === "string") this.assigned.add(key);
        return Reflect.deleteProperty(target, key);
      },
    });
  }

  /** Maps each assigned or changed key to its JSON text, or to `undefined` if it was removed. */
  changesFrom(saved: Entries): Map<string, string | undefined> {
    const changes = new Map<string, string | undefined>();
    for (const key of new Set([...this.assigned, ...this.#exposed])) {
      const text = encodeValue(this.#get(key));
      const before = saved.get(key);
      // Another language may have formatted the same value differently.
      const isChanged = this.assigned.has(key)
        ? (text ?? before) !== undefined
        : text !== before && text !== encodeValue(decodeValue(before));
      if (isChanged) changes.set(key, text);
    }
    return changes;
  }

  /** An assignment counts without encoding. So does a value that can't be encoded, so that the save reports it. */
  differsFrom(saved: Entries): boolean {
    for (const key of this.assigned) if (saved.has(key) || this.#get(key) !== undefined) return true;
    try {
      return this.changesFrom(saved).size > 0;
    } catch {
      return true;
    }
  }

  /** Makes the next save write every key. */
  assignAll(): void {
    for (const key of Object.keys(this.values)) this.assigned.add(key);
  }

  markSaved(): void {
    this.assigned.clear();
  }

  /** Replaces the values with those that were just loaded. */
  load(values: Values): void {
    for (const key of Object.keys(this.values)) Reflect.deleteProperty(this.values, key);
    // An assignment would let a stored `__proto__` replace the prototype.
    for (const [key, value] of Object.entries(values))
      Object.defineProperty(this.values, key, { value, writable: true, enumerable: true, configurable: true });
    for (const keys of [this.assigned, this.#exposed, this.#reassigned, this.#copied]) keys.clear();
  }

  /** Removes what remains of `saved`, even in a list or a copy, and keeps what this request has stored. */
  dropInherited(saved: Entries, userKey: string | undefined): void {
    const assigned = userKey === undefined ? this.assigned : this.#written;
    for (const [key, text] of saved) {
      if (key === userKey || (assigned.has(key) && !this.#copied.has(key))) continue;
      const keepsFields = userKey !== undefined && this.#reassigned.has(key);
      const added = this.#exposed.has(key)
        ? additions(this.values[key], decodeValue(text), keepsFields, userKey !== undefined)
        : undefined;
      if (added === undefined) Reflect.deleteProperty(this.values, key);
      else this.values[key] = added;
    }
    this.assignAll();
  }

  #get(key: string): unknown {
    return Object.hasOwn(this.values, key) ? this.values[key] : undefined;
  }
}

/** Makes each loaded field an accessor until it is assigned. Unlike a proxy, this works with `structuredClone`. */
function trackFields(object: unknown): void {
  if (typeof object !== "object" || object === null || Array.isArray(object)) return;
  for (const [name, loaded] of Object.entries(object as Values)) {
    const set = (value: unknown): void => {
      if (value !== loaded || typeof value !== "object" || value === null)
        Object.defineProperty(object, name, { value, writable: true });
    };
    Object.defineProperty(object, name, { get: () => loaded, set });
    trackFields(loaded);
  }
  Object.defineProperty(object, Symbol.for("nodejs.util.inspect.custom"), { value: () => ({ ...object }) });
}

/**
 * Returns the part of a value that isn't in `stored`. With `keepsFields`, an object also keeps its equal scalars, and
 * with `keepsAssigned`, the fields that were assigned.
 */
function additions(value: unknown, stored: unknown, keepsFields: boolean, keepsAssigned: boolean): unknown {
  if (typeof value !== "object" || value === null || typeof stored !== "object" || stored === null)
    return value === stored && !keepsFields ? undefined : value;
  if (Array.isArray(value)) {
    const storedItems = new Set(Object.values(stored).map(encodeValue));
    const items = value.filter((item) => !storedItems.has(encodeValue(item)));
    return items.length === 0 ? undefined : items;
  }
  const before = new Map<string, unknown>(Object.entries(stored));
  const isAssigned = (key: string): boolean => Object.getOwnPropertyDescriptor(value, key)?.writable === true;
  const fields = Object.entries(value)
    .map(
      ([key, item]) =>
        [
          key,
          keepsAssigned && isAssigned(key) ? item : additions(item, before.get(key), keepsFields, keepsAssigned),
        ] as const,
    )
    .filter(([, item]) => item !== undefined);
  return fields.length === 0 ? undefined : Object.fromEntries(fields);
}

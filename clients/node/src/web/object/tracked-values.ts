import { GenerationalCache } from "../../verifier/tokens/cache.js";
import { decodeValue, encodeValue, type Entries, isReserved, NO_ENTRIES } from "../entries.js";
import { isObject, type Values } from "./users.js";

/** Takes the place of a stored value until the handler first uses it. */
const UNDECODED = Symbol("undecoded");
/** Refers from a tracked object to its decoded fields. */
const FIELDS = Symbol("fields");
/** Objects that share their accessors also share a hidden class, which makes tracking three times as fast. */
const accessors = new GenerationalCache<PropertyDescriptor>(1000);

/** How the handler has used a key. It can change the object of any key that it has used in place. */
interface KeyUse {
  /** Whether the key was assigned or deleted since the last save. */
  isAssigned?: boolean;
  /** Whether the key was assigned, even before the last save. */
  wasAssigned?: boolean;
  /** Whether the key was assigned its own object, as in `session.flash = session.flash || {}`. */
  isReassigned?: boolean;
  /** Whether the value came from a copy of the whole previous object, such as Passport's `keepSessionInfo` makes. */
  isCopied?: boolean;
  /** The previous user's value, if a new user's login has removed it or a part of it. */
  dropped?: unknown;
}

/** Decodes a key when the handler first uses it, and records that use, so that a save encodes only those keys. */
export class TrackedValues implements ProxyHandler<Values> {
  /** The object that the handler uses. */
  readonly proxy: Values;
  /** The same values, without tracking. Only the keys that `load` was told to decode may be read. */
  readonly values: Values;
  readonly uses = new Map<string, KeyUse>();
  /** What was loaded. */
  loaded: Entries;
  readonly #previous: TrackedValues | undefined;
  readonly #onAssign: (key: string) => void;
  /** The key that was just read, if the keys have been listed since the object was replaced. */
  #copying: string | null | undefined;
  /** The lists and objects that a change of user has pruned, innermost first. The handler may still add to them. */
  readonly #pruned: { parent: Values; name: string; value: Values }[] = [];

  constructor(values: Values, onAssign: (key: string) => void, previous?: TrackedValues) {
    this.values = values;
    this.proxy = new Proxy(values, this);
    this.#onAssign = onAssign;
    this.#previous = previous;
    this.loaded = previous?.loaded ?? NO_ENTRIES;
    if (previous !== undefined) previous.#copying = undefined;
  }

  get(target: Values, key: string | symbol, receiver: unknown): unknown {
    if (typeof key !== "string" || !Object.hasOwn(target, key)) return Reflect.get(target, key, receiver);
    if (isObject(this.#decode(key)) && !this.uses.has(key)) {
      this.uses.set(key, {});
      target[key] = trackFields(target[key]);
    }
    if (this.#copying !== undefined) this.#copying = key;
    return target[key];
  }

  getOwnPropertyDescriptor(target: Values, key: string | symbol): PropertyDescriptor | undefined {
    if (typeof key === "string") this.#decode(key);
    return Reflect.getOwnPropertyDescriptor(target, key);
  }

  ownKeys(target: Values): (string | symbol)[] {
    this.#copying = null;
    return Reflect.ownKeys(target);
  }

  defineProperty(target: Values, key: string | symbol, descriptor: PropertyDescriptor): boolean {
    if (typeof key !== "string") return Reflect.defineProperty(target, key, descriptor);
    const isSameObject = isObject(descriptor.value) && descriptor.value === target[key];
    if (!Reflect.defineProperty(target, key, descriptor)) return false;
    const isCopied = this.#previous !== undefined && this.#previous.#copying === key;
    if (this.#previous !== undefined && isCopied) this.#previous.#copying = null;
    if (isSameObject) this.#record(key, { isReassigned: true });
    else this.#record(key, { isAssigned: true, wasAssigned: true, isCopied, dropped: null });
    this.#onAssign(key);
    return true;
  }

  deleteProperty(target: Values, key: string | symbol): boolean {
    if (typeof key === "string") this.#record(key, { isAssigned: true, dropped: null });
    return Reflect.deleteProperty(target, key);
  }

  /** Replaces the values with stored ones, and decodes only the keys that `isNeeded` selects. */
  load(entries: Entries, isNeeded: (key: string) => boolean): void {
    const { values } = this;
    const methods = Object.getPrototypeOf(values) as object;
    for (const key of Object.keys(values)) Reflect.deleteProperty(values, key);
    for (const [key, text] of entries) {
      if (isReserved(key) || Object.hasOwn(methods, key)) continue;
      // An assignment alone would replace the prototype.
      if (key === "__proto__")
        Object.defineProperty(values, key, { writable: true, enumerable: true, configurable: true });
      values[key] = isNeeded(key) ? decodeValue(text) : UNDECODED;
    }
    this.loaded = entries;
    this.uses.clear();
  }

  isAssigned(key: string): boolean {
    return this.uses.get(key)?.isAssigned === true;
  }

  /** An assignment counts without encoding. So does a value that can't be encoded, so that the save reports it. */
  differsFrom(saved: Entries): boolean {
    for (const [key, { isAssigned }] of this.uses)
      if (isAssigned && (saved.has(key) || this.#decode(key) !== undefined)) return true;
    try {
      return this.changesFrom(saved).size > 0;
    } catch {
      return true;
    }
  }

  /** Maps each assigned or changed key to its JSON text, or to `undefined` if it was removed. `null` selects all keys. */
  changesFrom(saved: Entries | null): Map<string, string | undefined> {
    const changes = new Map<string, string | undefined>();
    for (const key of saved === null ? Object.keys(this.values) : this.uses.keys()) {
      const [text, before] = [encodeValue(this.#decode(key)), saved?.get(key)];
      if (this.isAssigned(key) && text !== undefined) changes.set(key, text);
      // Another language may have formatted the same value differently.
      else if (text !== before && text !== encodeValue(decodeValue(before))) changes.set(key, text);
    }
    return changes;
  }

  /** Removes what remains of `stored`, even in a list or a copy, and keeps what this request has stored. */
  dropInherited(stored: Entries, isLogin: boolean, userKey?: string): void {
    const { values } = this;
    for (const [key, text] of stored) {
      const use = this.uses.get(key);
      const isOwn = (isLogin ? use?.wasAssigned : use?.isAssigned) && !use?.isCopied;
      if (isOwn || !Object.hasOwn(values, key) || (key === userKey && !isObject(values[key]))) continue;
      const [dropped, keepsEqual] = [decodeValue(text), isLogin && key !== userKey && use?.isReassigned === true];
      // A logout also prunes saved objects, which the application may share between requests.
      if (use && !isLogin) values[key] = decodeValue(encodeValue(values[key]));
      if (use) this.#prune(values, key, dropped, keepsEqual, isLogin);
      else Reflect.deleteProperty(values, key);
      if (Object.hasOwn(values, key)) this.#record(key, { isAssigned: true, wasAssigned: true, isCopied: false });
      if (isLogin) this.#record(key, { dropped });
    }
  }

  /** Removes the pruned lists and objects to which the handler has added nothing. */
  dropEmptied(): void {
    for (const { parent, name, value } of this.#pruned.splice(0))
      if (parent[name] === value && Object.keys(value).length === 0) Reflect.deleteProperty(parent, name);
  }

  /** Ends a save. Returns the keys that a new user's login has dropped, and whether each contained a flag. */
  markSaved(): Map<string, boolean> {
    const dropped = new Map<string, boolean>();
    for (const [key, use] of this.uses) {
      if (use.dropped != null) dropped.set(key, losesFlag(use.dropped, this.#decode(key)));
      [use.isAssigned, use.dropped] = [false, null];
    }
    return dropped;
  }

  /** Removes `stored` from a field in place, because the handler may hold a reference to any part of it. */
  #prune(parent: Values, name: string, stored: unknown, keepsEqual: boolean, keepsAssigned: boolean): void {
    const value = parent[name];
    if (!isObject(value) || !isObject(stored)) {
      if (value === stored && !keepsEqual) Reflect.deleteProperty(parent, name);
      return;
    }
    if (Array.isArray(value)) removeOnce(value, Object.values(stored));
    else
      for (const [field, { writable }] of Object.entries(Object.getOwnPropertyDescriptors(value)))
        if (!(keepsAssigned && writable)) this.#prune(value, field, stored[field], keepsEqual, keepsAssigned);
    this.#pruned.push({ parent, name, value });
  }

  #record(key: string, use: KeyUse): void {
    this.uses.set(key, { ...this.uses.get(key), ...use });
  }

  #decode(key: string): unknown {
    if (!Object.hasOwn(this.values, key)) return undefined;
    if (this.values[key] === UNDECODED) this.values[key] = decodeValue(this.loaded.get(key));
    return this.values[key];
  }
}

/**
 * Makes each field an accessor until it is assigned. A comparison can't tell that a login assigned a field its old
 * value, and that field may restrict the new user. Unlike a proxy, accessors work with `structuredClone`.
 */
function trackFields(fields: unknown): unknown {
  if (!isObject(fields) || Array.isArray(fields)) return fields;
  const object = Object.defineProperty({}, FIELDS, { value: fields });
  for (const name of Object.keys(fields)) {
    fields[name] = trackFields(fields[name]);
    Object.defineProperty(object, name, accessors.get(name) ?? createAccessor(name));
  }
  return Object.defineProperty(object, Symbol.for("nodejs.util.inspect.custom"), { value: () => ({ ...object }) });
}

function createAccessor(name: string): PropertyDescriptor {
  function get(this: { [FIELDS]: Values }): unknown {
    return this[FIELDS][name];
  }
  function set(this: Values, value: unknown): void {
    if (value !== this[name] || !isObject(value)) Object.defineProperty(this, name, { value, writable: true });
  }
  const accessor = { get, set, enumerable: true, configurable: true };
  accessors.set(name, accessor);
  return accessor;
}

/** Removes one equal item from a list for each stored one, so that an item that was added again stays. */
function removeOnce(list: unknown[], stored: readonly unknown[]): void {
  const remaining = Map.groupBy(stored, encodeValue);
  list.splice(0, list.length, ...list.filter((item) => remaining.get(encodeValue(item))?.pop() === undefined));
}

/** Whether `value` lacks a Boolean that `stored` has, outside of a list. */
function losesFlag(stored: unknown, value: unknown): boolean {
  if (!isObject(stored) || Array.isArray(stored)) return typeof stored === "boolean" && value === undefined;
  return Object.keys(stored).some((name) => losesFlag(stored[name], isObject(value) ? value[name] : undefined));
}

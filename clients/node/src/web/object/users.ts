/** Finds the user in a session object. */
import { decodeValue, encodeValue } from "../entries.js";

export type Values = Record<string, unknown>;

/** Keys under which applications commonly keep a login. */
const GUESSED_KEY = /^_?user_?(?:id)?$/i;
/** These come last, because forms also store them before a login. */
export const WEAK_KEYS = ["username", "user_name", "uid"];
const ID_FIELDS = ["id", "_id", "sub"];
const GUESSED_ID_FIELDS = [...ID_FIELDS, "userId", "user_id", "uid", "username", "email", "name"];

export interface User {
  readonly id: string;
  /** The top-level key that holds the user. */
  readonly key: string;
  /** An application may store a guessed key before it checks a second factor, so that key proves no login. */
  readonly isGuess: boolean;
}

export class UserKeys {
  readonly #path: readonly string[];

  constructor(userKey: string) {
    this.#path = userKey.split(".");
  }

  /** Whether a top-level key can hold the user. */
  includes(key: string): boolean {
    return key === this.#path[0] || GUESSED_KEY.test(key) || WEAK_KEYS.includes(key);
  }

  /** Throws if the configured key holds something other than a user, unless the handler may still complete it. */
  find(values: Values, mayBeIncomplete = false): User | null {
    const [key = ""] = this.#path;
    const user = this.#path.reduce<unknown>((parent, name) => (parent as Values | null | undefined)?.[name], values);
    if (isEmpty(user)) return guessUser(values, WEAK_KEYS);
    const id = idOf(user, ID_FIELDS);
    if (id !== null) return { id, key, isGuess: false };
    if (mayBeIncomplete) return null;
    throw new TypeError(`the session's ${this.#path.join(".")} must be a user ID, or an object with id, _id, or sub`);
  }

  /** Removes from loaded values every user that the session doesn't back, and returns the one that is left. */
  retain(values: Values, userId: string | undefined, isProvisional: boolean): User | null {
    const name = this.#path.at(-1) ?? "";
    const holder = this.#path.slice(0, -1).reduce<unknown>((parent, key) => (parent as Values | null)?.[key], values);
    if (isObject(holder) && !isEmpty(holder[name]) && (isProvisional || idOf(holder[name], ID_FIELDS) !== userId))
      Reflect.deleteProperty(holder, name);
    for (let user = this.find(values); user !== null; user = this.find(values)) {
      if (user.id === userId) return user;
      // With a full login, a guessed key is ordinary data, which a revocation deletes.
      if (userId !== undefined && !isProvisional) break;
      Reflect.deleteProperty(values, user.key);
    }
    return null;
  }
}

export function guessUser(values: Values, otherKeys: readonly string[] = []): User | null {
  const keys = Object.keys(values).filter((key) => GUESSED_KEY.test(key));
  for (const key of [...keys.filter((name) => /id$/i.test(name)), ...keys, ...otherKeys]) {
    const id = idOf(values[key], GUESSED_ID_FIELDS);
    if (id !== null) return { id, key, isGuess: true };
  }
  return null;
}

export function isObject(value: unknown): value is Values {
  return typeof value === "object" && value !== null;
}

function isEmpty(user: unknown): boolean {
  return user == null || user === false || user === "";
}

/** Reads an object as it will be stored, because a database's record or ID may define `toJSON`. */
function idOf(value: unknown, fields: readonly string[]): string | null {
  const user = typeof value === "object" ? decodeValue(encodeValue(value)) : value;
  const id = isObject(user) ? fields.map((name) => user[name]).find((field) => field != null) : user;
  return (typeof id === "string" && id !== "") || typeof id === "number" ? String(id) : null;
}

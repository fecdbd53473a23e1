import { hash } from "../../builtins.js";
import type { Credential } from "./login.js";

/** Enough for about 40,000 sessions. */
const MAX_CACHE_BYTES = 32 * 1024 * 1024;
/** Accounts for the key and the map entry. */
const ENTRY_OVERHEAD_BYTES = 200;

/**
 * Caches each session's current JWT, with second-chance eviction. A lookup only sets a flag, because a large `Map`
 * becomes slow if the same key is deleted and inserted repeatedly.
 */
export class JwtCache {
  readonly #jwts = new Map<string, { readonly jwt: string; wasUsed: boolean }>();
  readonly #bytesMax: number;
  #bytes = 0;

  constructor(bytesMax = MAX_CACHE_BYTES) {
    this.#bytesMax = bytesMax;
  }

  /** The estimated memory usage. */
  get bytes(): number {
    return this.#bytes;
  }

  get(key: string): string | undefined {
    const entry = this.#jwts.get(key);
    if (entry !== undefined) entry.wasUsed = true;
    return entry?.jwt;
  }

  set(key: string, jwt: string): void {
    this.delete(key);
    this.#bytes += jwt.length + ENTRY_OVERHEAD_BYTES;
    for (const [oldest, entry] of this.#jwts) {
      if (this.#bytes <= this.#bytesMax) break;
      if (entry.wasUsed && this.#jwts.delete(oldest)) this.#jwts.set(oldest, { jwt: entry.jwt, wasUsed: false });
      else this.delete(oldest);
    }
    this.#jwts.set(key, { jwt, wasUsed: false });
    if (this.#bytes > this.#bytesMax) this.delete(key);
  }

  delete(key: string): void {
    const entry = this.#jwts.get(key);
    if (entry !== undefined && this.#jwts.delete(key)) this.#bytes -= entry.jwt.length + ENTRY_OVERHEAD_BYTES;
  }
}

/** Like `cacheKey`, but hashes a request's credential only once. */
export function keyOf(credential: Credential): string {
  return (credential.key ??= cacheKey(credential.value));
}

/** Hashes a credential, so that caches don't keep long-lived secrets in memory. */
export function cacheKey(credential: string): string {
  return hash("sha256", credential, "base64url");
}

import { createHash } from "../../builtins.js";

/** Enough for about 40,000 sessions. */
const MAX_CACHE_BYTES = 32 * 1024 * 1024;
/** Accounts for the key and the map entry. */
const ENTRY_OVERHEAD_BYTES = 200;

/** Caches each session's current JWT, evicting the least recently used sessions first. */
export class JwtCache {
  readonly #jwts = new Map<string, string>();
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
    const jwt = this.#jwts.get(key);
    if (jwt === undefined) return undefined;
    this.#jwts.delete(key);
    this.#jwts.set(key, jwt);
    return jwt;
  }

  set(key: string, jwt: string): void {
    this.delete(key);
    this.#jwts.set(key, jwt);
    this.#bytes += jwt.length + ENTRY_OVERHEAD_BYTES;
    for (const oldest of this.#jwts.keys()) {
      if (this.#bytes <= this.#bytesMax) break;
      this.delete(oldest);
    }
  }

  delete(key: string): void {
    const jwt = this.#jwts.get(key);
    if (jwt !== undefined && this.#jwts.delete(key)) this.#bytes -= jwt.length + ENTRY_OVERHEAD_BYTES;
  }
}

/** Hashes a credential, so that caches don't keep long-lived secrets in memory. */
export function cacheKey(credential: string): string {
  return createHash("sha256").update(credential).digest("base64url");
}

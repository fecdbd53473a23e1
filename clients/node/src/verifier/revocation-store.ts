/**
 * Stores each revocation for as long as a JWT that it covers can be valid.
 *
 * When the store is full, the caller must stop renewing the lease, so that a verifier with incomplete state accepts no
 * JWTs.
 */
import type { ClockReading } from "./clock.js";
import { maxDrift } from "./freshness.js";
import type { Claims } from "./tokens/jwt.js";

/**
 * A cluster retains about 2,000,000 revocations, but a verifier retains them longer and can hold three times as many.
 * Keep this below 2^23, above which a V8 `Map` with deleted entries can fail to grow.
 */
const REVOCATIONS_MAX = 8_000_000;
/** Keeps each sweep under a millisecond. */
const SWEEP_BATCH_SIZE = 2_000;

export type Revocation = { readonly retentionMs: number } & (
  | { readonly scope: "session"; readonly sessionId: string }
  | { readonly scope: "user"; readonly userId: string; readonly revBelow: number; readonly except: string | null }
  | { readonly scope: "application"; readonly application: string; readonly revBelow: number }
  | { readonly scope: "all"; readonly revBelow: number }
  | { readonly scope: "key"; readonly kid: string }
  | { readonly scope: "change"; readonly sessionId: string; readonly index: number }
);

export type RevocationReason = "session_revoked" | "session_changed";

interface ExpiringEntry {
  /** The expiration time on the monotonic clock. */
  untilUs: number;
}

type EntryLocation = readonly [entries: Map<string, ExpiringEntry>, key: string, entry: ExpiringEntry];

/** Revokes all of a user's sessions that started before `revBelow`, other than `except`. */
interface Cutoff extends ExpiringEntry {
  revBelow: number;
  except: string | null;
  /** The `except` session is also revoked if it started before this index. */
  floor: number;
}

export class RevocationStore {
  readonly #capacity: number;
  readonly #sessions = new Map<string, ExpiringEntry>();
  readonly #changes = new Map<string, ExpiringEntry & { below: number }>();
  readonly #users = new Map<string, Cutoff>();
  readonly #applications = new Map<string, ExpiringEntry & { below: number }>();
  readonly #all = new Map<string, ExpiringEntry & { below: number }>();
  readonly #kids = new Map<string, ExpiringEntry>();
  #sweeper: Generator<EntryLocation, void, undefined> | null = null;
  /** Incremented for each stored revocation. A lookup's result cannot change while this value is unchanged. */
  version = 0;

  constructor(capacity = REVOCATIONS_MAX) {
    this.#capacity = capacity;
  }

  /** The number of entries. Revocations for the same session, user, application, or key share one entry. */
  get size(): number {
    return (
      this.#sessions.size +
      this.#changes.size +
      this.#users.size +
      this.#applications.size +
      this.#all.size +
      this.#kids.size
    );
  }

  /** Returns `false` if the store is full. */
  add(revocation: Revocation, now: ClockReading): boolean {
    const retentionUs = revocation.retentionMs * 1000;
    const untilUs = now.bootUs + retentionUs + maxDrift(retentionUs);
    this.version++;
    switch (revocation.scope) {
      case "session":
        return this.#put(this.#sessions, revocation.sessionId, { untilUs });
      case "change": {
        const below = Math.max(revocation.index, this.#changes.get(revocation.sessionId)?.below ?? 0);
        return this.#put(this.#changes, revocation.sessionId, { untilUs, below });
      }
      case "user": {
        const { revBelow, except } = revocation;
        return this.#put(this.#users, revocation.userId, {
          untilUs,
          ...mergeCutoffs(this.#users.get(revocation.userId), revBelow, except),
        });
      }
      case "application": {
        const below = Math.max(revocation.revBelow, this.#applications.get(revocation.application)?.below ?? 0);
        return this.#put(this.#applications, revocation.application, { untilUs, below });
      }
      case "all":
        return this.#put(this.#all, "all", {
          untilUs,
          below: Math.max(revocation.revBelow, this.#all.get("all")?.below ?? 0),
        });
      case "key":
        return this.#put(this.#kids, revocation.kid, { untilUs });
    }
  }

  #put<Entry extends ExpiringEntry>(entries: Map<string, Entry>, key: string, entry: Entry): boolean {
    const existing = entries.get(key);
    if (existing === undefined && this.size >= this.#capacity) return false;
    entries.set(key, { ...entry, untilUs: Math.max(entry.untilUs, existing?.untilUs ?? 0) });
    return true;
  }

  /** No JWT signed by a withdrawn key can be trusted. */
  isWithdrawn(kid: string): boolean {
    return this.#kids.has(kid);
  }

  /** Returns `null` if no stored revocation applies to these claims. */
  revocationReason(claims: Claims): RevocationReason | null {
    if (this.#sessions.has(claims.sid) || claims.rev < (this.#all.get("all")?.below ?? 0)) return "session_revoked";
    if (claims.rev < (this.#applications.get(claims.client_id)?.below ?? 0)) return "session_revoked";
    const cutoff = this.#users.get(claims.sub);
    if (
      cutoff !== undefined &&
      claims.rev < cutoff.revBelow &&
      (claims.sid !== cutoff.except || claims.rev < cutoff.floor)
    )
      return "session_revoked";
    const change = this.#changes.get(claims.sid);
    return change !== undefined && (claims.curfew_change ?? 0) < change.below ? "session_changed" : null;
  }

  /**
   * Scans the next `count` entries and deletes those that expired at least `graceMs` ago. A withdrawn key is retained
   * while the cluster publishes it, because an attacker who has the key can sign JWTs with any expiration time.
   */
  sweep(now: ClockReading, graceMs: number, isPublished: (kid: string) => boolean, count = SWEEP_BATCH_SIZE): void {
    const cutoffUs = now.bootUs - graceMs * 1000;
    const sweeper = (this.#sweeper ??= this.#entries());
    for (let scanned = 0; scanned < count; scanned++) {
      const next = sweeper.next();
      if (next.done === true) {
        this.#sweeper = null;
        return;
      }
      const [entries, key, entry] = next.value;
      const isNeeded = entries === this.#kids && isPublished(key);
      if (entry.untilUs <= cutoffUs && !isNeeded) entries.delete(key);
    }
  }

  *#entries(): Generator<EntryLocation, void, undefined> {
    for (const entries of [this.#kids, this.#all, this.#applications, this.#users, this.#changes, this.#sessions]) {
      for (const [key, entry] of entries) yield [entries, key, entry];
    }
  }

  clear(): void {
    for (const entries of [this.#sessions, this.#changes, this.#users, this.#applications, this.#all, this.#kids])
      entries.clear();
    this.version++;
  }
}

/**
 * Merges an additional cutoff into a user's existing ones. The highest cutoff applies, and the floor summarizes the
 * rest.
 */
function mergeCutoffs(existing: Cutoff | undefined, revBelow: number, except: string | null): Omit<Cutoff, "untilUs"> {
  if (existing === undefined) return { revBelow, except, floor: 0 };
  if (revBelow > existing.revBelow)
    return {
      revBelow,
      except,
      floor: except !== null && except === existing.except ? existing.floor : existing.revBelow,
    };
  return {
    revBelow: existing.revBelow,
    except: existing.except,
    floor: except !== null && except === existing.except ? existing.floor : Math.max(existing.floor, revBelow),
  };
}

/**
 * Decides whether to accept a JWT, and stores the state that nodes report. It performs no I/O.
 *
 * The order matters. Verification reads the clocks, checks the lease, and then looks up revocations. Updates run in the
 * opposite order: revocations are stored before the lease is renewed.
 */
import { Refused } from "../errors.js";
import { ClockMonitor, type Clock, type ClockReading } from "./clock.js";
import { maxDrift, isLeaseValid, longerLease, type Lease } from "./freshness.js";
import { parseStrictObject } from "./tokens/json.js";
import { checkSignature, CLAIMS_DEPTH_MAX, InvalidJwt, parseJwt, readClaims, type Claims } from "./tokens/jwt.js";
import { KeyFetchState } from "./tokens/key-requests.js";
import type { Keys, PublicKey } from "./tokens/keys.js";
import { RevocationStore, type RevocationReason, type Revocation } from "./memory.js";
import { GenerationalCache } from "./tokens/seen.js";
import { verifiedSession, type VerifiedSession } from "./session.js";

/**
 * Cluster time may go back by this much while the lease stays valid, in milliseconds. Nodes keep revocations for
 * longer.
 */
const MAX_TIME_REGRESSION_MS = 10_000;
/** A reported time that is further behind was set back, and is not only late, in milliseconds. */
const CLOCK_RESET_THRESHOLD_MS = 60_000;
/** After this long without freshness, callers should wait longer before they ask again, in microseconds. */
const LONG_STALE_US = 10_000_000;

/** What a verifier expects of each JWT. */
export interface ValidationOptions {
  /** If empty, the verifier accepts the issuer that a node reports. */
  readonly issuers: readonly string[];
  readonly audience: string;
  readonly leewayMs: number;
}

/** A JWT whose signature and claims were checked. */
interface CachedJwt {
  readonly session: VerifiedSession;
  readonly kid: string;
  readonly key: PublicKey;
  /** The value of `Memory.news` at the last lookup that found nothing. */
  checkedVersion: number;
}

export class Core {
  readonly clock: ClockMonitor;
  readonly revocations: RevocationStore;
  readonly keyFetch = new KeyFetchState();
  readonly #options: ValidationOptions;
  /** The issuers that are accepted. While a cluster changes its issuer, there are two. */
  #issuers: readonly string[];
  #keys: Keys = new Map();
  readonly #cache = new GenerationalCache<CachedJwt>();
  #lease: Lease | null = null;
  /** The last time that a node reported, and our clock at its receipt. */
  #clusterTime = { nowMs: 0, bootUs: 0 };
  /** Cluster time may have been set back, so the next reported time counts, whatever it is. */
  #expectsTimeReset = false;

  constructor(options: ValidationOptions, clock: Clock, revocations = new RevocationStore()) {
    this.revocations = revocations;
    this.#options = options;
    this.#issuers = options.issuers;
    this.clock = new ClockMonitor(clock);
  }

  /** The last lease, even if it has ended. */
  get lease(): Lease | null {
    return this.#lease;
  }

  get hasKeys(): boolean {
    return this.#keys.size > 0;
  }

  /** Whether JWTs of the cluster are accepted now. */
  get isReady(): boolean {
    return isLeaseValid(this.#lease, this.clock.read()) && this.hasKeys && this.#issuers.length > 0;
  }

  /** Returns the session of a JWT, or throws {@link Refused}. */
  verify(jwt: string): VerifiedSession {
    const now = this.clock.read();
    if (!isLeaseValid(this.#lease, now)) throw this.#staleError("the verifier may have missed revocations", now);
    if (this.#issuers.length === 0) throw this.#staleError("no node has reported the issuer yet", now);
    try {
      const cached = this.#cache.get(jwt);
      const entry = cached !== undefined && this.#isCurrent(cached) ? cached : this.#verifyUncached(jwt, now);
      this.#checkTimes(entry.session.claims, now);
      this.#checkRevocation(entry);
      if (entry !== cached) this.#cache.set(jwt, entry);
      return entry.session;
    } catch (error) {
      throw asRefused(error);
    }
  }

  /**
   * Throws {@link Refused} if what is known refuses a JWT. Only a node can accept it then. An unknown key or issuer is left to
   * that node too, which checks both: a process that has just started knows neither.
   */
  checkWithoutLease(jwt: string): Claims {
    try {
      const parsed = parseJwt(jwt);
      if (this.revocations.isWithdrawn(parsed.kid)) throw new InvalidJwt("its key was withdrawn");
      const key = this.#keys.get(parsed.kid);
      if (key !== undefined) checkSignature(parsed, key);
      const issuers = this.#issuers.length > 0 ? this.#issuers : [String(parseStrictObject(parsed.payload, CLAIMS_DEPTH_MAX)?.fields.iss)];
      const claims = readClaims(parsed.payload, issuers, this.#options.audience);
      // Without a lease, cluster time may be unknown. With a slow wall clock, a new JWT would seem to be from the future.
      if (this.hasExpired({ claims })) throw new Refused("token_expired", "the JWT has expired");
      const reason = this.revocations.revocationReason(claims);
      if (reason !== null) throw new Refused(reason, REVOCATION_MESSAGES[reason]);
      return claims;
    } catch (error) {
      throw asRefused(error);
    }
  }

  /** Before a node has told the issuer, any may be the right one. */
  mayBeIssuer(issuer: string): boolean {
    return this.#issuers.length === 0 || this.#issuers.includes(issuer);
  }

  /** Whether the result of the earlier signature check still counts. */
  #isCurrent(cached: CachedJwt): boolean {
    const isWithdrawn = cached.checkedVersion !== this.revocations.version && this.revocations.isWithdrawn(cached.kid);
    return !isWithdrawn && this.#keys.get(cached.kid) === cached.key && this.#issuers.includes(cached.session.claims.iss);
  }

  #verifyUncached(jwt: string, now: ClockReading): CachedJwt {
    const parsed = parseJwt(jwt);
    if (this.revocations.isWithdrawn(parsed.kid)) throw new InvalidJwt("its key was withdrawn");
    const key = this.#keys.get(parsed.kid);
    if (key === undefined) {
      if (this.keyFetch.onUnknownKey(now.bootUs)) throw this.#staleError("the verifier is fetching the cluster's keys", now);
      throw new InvalidJwt("no node knows its key");
    }
    checkSignature(parsed, key);
    const claims = readClaims(parsed.payload, this.#issuers, this.#options.audience);
    return { session: verifiedSession(claims, parsed.kid), kid: parsed.kid, key, checkedVersion: Number.NaN };
  }

  #checkTimes(claims: Claims, now: ClockReading): void {
    const nowMs = this.#timeMs(now);
    const { leewayMs } = this.#options;
    if (Math.max(claims.iat, claims.nbf ?? 0) * 1000 > nowMs + leewayMs) throw new InvalidJwt("it is not valid yet");
    if (nowMs >= claims.exp * 1000 + leewayMs) throw new Refused("token_expired", "the JWT has expired");
  }

  /** Whether a JWT has expired. Its revocation may be deleted then. */
  hasExpired({ claims }: Pick<VerifiedSession, "claims">): boolean {
    return this.nowMs() >= claims.exp * 1000 + this.#options.leewayMs;
  }

  /** The time by which the age of a login is judged. A fresh verifier knows it better than the wall clock does. */
  estimatedClusterTimeMs(): number {
    const now = this.clock.read();
    return isLeaseValid(this.#lease, now) && this.#clusterTime.nowMs > 0 ? this.#clusterMs(now) : this.#timeMs(now);
  }

  /** The time by which JWTs are judged. A slow wall clock does not make it earlier. */
  nowMs(): number {
    return this.#timeMs(this.clock.read());
  }

  #checkRevocation(entry: CachedJwt): void {
    const { version } = this.revocations;
    if (entry.checkedVersion === version) return;
    const reason = this.revocations.revocationReason(entry.session.claims);
    if (reason !== null) throw new Refused(reason, REVOCATION_MESSAGES[reason]);
    entry.checkedVersion = version;
  }

  #staleError(reason: string, now: ClockReading): Refused {
    const isLongOutage = this.#lease !== null && now.bootUs - this.#lease.untilUs >= LONG_STALE_US;
    return new Refused("verifier_stale", `${reason}; try again`, isLongOutage ? 5 : 1);
  }

  /** The later of the wall clock and cluster time. */
  #timeMs(now: ClockReading): number {
    return Math.max(now.wallMs, this.#clusterMs(now));
  }

  /** The least that cluster time can be: our clock may run fast. */
  #clusterMs(now: ClockReading): number {
    const elapsedUs = now.bootUs - this.#clusterTime.bootUs;
    return this.#clusterTime.nowMs + Math.floor((elapsedUs - maxDrift(elapsedUs)) / 1000);
  }

  /** Stores the cluster time that a node reported. Call this before the lease of the same message. */
  observeClusterTime(nowMs: number, received: ClockReading): void {
    const regressionMs = this.#clusterMs(received) - nowMs;
    const isDelayed = regressionMs >= 0 && regressionMs <= CLOCK_RESET_THRESHOLD_MS && !this.#expectsTimeReset;
    this.#expectsTimeReset = false;
    if (isDelayed) return;
    this.#clusterTime = { nowMs, bootUs: received.bootUs };
    this.clock.setClusterTime(nowMs, received);
    // JWTs that had expired may be valid again, while their revocations are deleted.
    if (regressionMs > MAX_TIME_REGRESSION_MS) this.#lease = null;
  }

  /** Cluster time may have been set back. Until a node reports it, the old time stays in force. */
  allowTimeReset(): void {
    this.#expectsTimeReset = true;
  }

  /** Stores revocations. Returns `false` if there was no room for all: then do not renew the lease. */
  addRevocations(revocations: readonly Revocation[], received: ClockReading): boolean {
    const overflow = revocations.filter((revocation) => !this.revocations.add(revocation, received));
    if (overflow.length === 0) return true;
    this.sweep(received, Infinity);
    return overflow.filter((revocation) => !this.revocations.add(revocation, received)).length === 0;
  }

  /** Renews the lease. Call this only after all revocations that it covers are stored. */
  renew(lease: Lease, now: ClockReading): void {
    this.#lease = longerLease(this.#lease, lease);
    this.sweep(now);
  }

  /** Deletes some of the revocations that no JWT needs any more. */
  sweep(now: ClockReading, count?: number): void {
    const graceMs = this.#options.leewayMs + (this.#lease?.maxStalenessMs ?? 0);
    this.revocations.sweep(now, graceMs, (kid) => this.#keys.has(kid), count);
  }

  /** Stores the keys of the cluster. A key that has not changed keeps its JWTs verified. */
  setKeys(keys: Keys): void {
    const reuseIfEqual = (kid: string, key: PublicKey): PublicKey => {
      const existing = this.#keys.get(kid);
      return existing?.equals(key) === true ? existing : key;
    };
    this.#keys = new Map([...keys].map(([kid, key]) => [kid, reuseIfEqual(kid, key)]));
    this.keyFetch.completeFetch();
  }

  /** Stores the issuer that a node told. The one before stays accepted, because its JWTs live on. */
  setIssuer(issuer: string): void {
    if (this.#options.issuers.length > 0 || this.#issuers[0] === issuer) return;
    this.#issuers = [issuer, ...this.#issuers.slice(0, 1)];
  }

  /** Deletes everything, because it belongs to another cluster. */
  clear(): void {
    this.#lease = null;
    this.#clusterTime = { nowMs: 0, bootUs: 0 };
    this.#expectsTimeReset = false;
    this.setKeys(new Map());
    this.keyFetch.requestFetch();
    this.revocations.clear();
    this.#cache.clear();
  }
}

function asRefused(error: unknown): unknown {
  return error instanceof InvalidJwt ? new Refused("token_invalid", `the JWT was rejected: ${error.message}`) : error;
}

const REVOCATION_MESSAGES: Readonly<Record<RevocationReason, string>> = {
  session_revoked: "the session was revoked",
  session_changed: "the session has changed; get a new JWT with the session token",
};

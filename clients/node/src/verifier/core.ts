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
import { KeyFetchState } from "./tokens/key-fetch-state.js";
import type { Keys, PublicKey } from "./tokens/keys.js";
import { RevocationStore, type RevocationReason, type Revocation } from "./revocation-store.js";
import { GenerationalCache } from "./tokens/cache.js";
import { verifiedSession, type VerifiedSession } from "./session.js";

/** If cluster time moves back further than this, the lease is dropped. Nodes retain revocations beyond this margin. */
const MAX_TIME_REGRESSION_MS = 10_000;
/** A reported time that lags by more than this indicates a clock reset rather than a delayed message. */
const CLOCK_RESET_THRESHOLD_MS = 60_000;
/** After the verifier has been stale for this long, it suggests a longer retry delay. */
const LONG_STALE_US = 10_000_000;

export interface ValidationOptions {
  /** If empty, the verifier accepts the issuer that a node reports. */
  readonly issuers: readonly string[];
  readonly audience: string;
  readonly leewayMs: number;
  /** How long to keep accepting JWTs after the lease has expired. */
  readonly acceptSeconds?: number;
}

/** A JWT whose signature and claims were checked. */
interface CachedJwt {
  readonly session: VerifiedSession;
  readonly kid: string;
  readonly key: PublicKey;
  /** The revocation store's version when this JWT was last found not to be revoked. */
  checkedVersion: number;
}

export class Core {
  readonly clock: ClockMonitor;
  readonly revocations: RevocationStore;
  readonly keyFetch = new KeyFetchState();
  /** The value of `nowMs` during the latest verification, which saves its caller from reading the clocks again. */
  verifiedAtMs = 0;
  readonly #options: ValidationOptions;
  /** The accepted issuers. After an issuer change, this includes the previous one. */
  #issuers: readonly string[];
  #keys: Keys = new Map();
  readonly #cache = new GenerationalCache<CachedJwt>();
  #lease: Lease | null = null;
  #leaseAcquiredAt = { bootUs: 0, wallMs: 0 };
  /** The last cluster time that a node reported, and the monotonic time when it arrived. */
  #clusterTime = { nowMs: 0, bootUs: 0 };
  /** If set, the next reported cluster time is accepted even if it moves backward. */
  #expectsTimeReset = false;

  constructor(options: ValidationOptions, clock: Clock, revocations = new RevocationStore()) {
    this.revocations = revocations;
    this.#options = options;
    this.#issuers = options.issuers;
    this.clock = new ClockMonitor(clock);
  }

  /** The most recent lease, which may have expired. */
  get lease(): Lease | null {
    return this.#lease;
  }

  get hasKeys(): boolean {
    return this.#keys.size > 0;
  }

  /** Whether the verifier is fresh, and has the keys and the issuer. */
  get isReady(): boolean {
    return isLeaseValid(this.#lease, this.clock.read()) && this.hasKeys && this.#issuers.length > 0;
  }

  /** Returns the session of a JWT, or throws {@link Refused}. */
  verify(jwt: string): VerifiedSession {
    const now = this.clock.read();
    if (!isLeaseValid(this.#lease, now) && !this.acceptsWhileStale(now))
      throw this.#staleError("the verifier may have missed revocations", now);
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
   * Runs the checks that need no lease, and throws {@link Refused} if one fails. The caller must still ask a node,
   * which also checks the key and issuer in case this process hasn't fetched them yet.
   */
  checkWithoutLease(jwt: string): Claims {
    try {
      const parsed = parseJwt(jwt);
      if (this.revocations.isWithdrawn(parsed.kid)) throw new InvalidJwt("its key was withdrawn");
      const key = this.#keys.get(parsed.kid);
      if (key !== undefined) checkSignature(parsed, key);
      const issuers =
        this.#issuers.length > 0
          ? this.#issuers
          : [String(parseStrictObject(parsed.payload, CLAIMS_DEPTH_MAX)?.fields.iss)];
      const claims = readClaims(parsed.payload, issuers, this.#options.audience);
      // Skip the `iat` check: cluster time may be unknown, and a slow wall clock would make a new JWT appear future-dated.
      if (this.hasExpired({ claims })) throw new Refused("token_expired", "the JWT has expired");
      const reason = this.revocations.revocationReason(claims);
      if (reason !== null) throw new Refused(reason, REVOCATION_MESSAGES[reason]);
      return claims;
    } catch (error) {
      throw asRefused(error);
    }
  }

  /** Returns `true` for every issuer until the real one is known. */
  mayBeIssuer(issuer: string): boolean {
    return this.#issuers.length === 0 || this.#issuers.includes(issuer);
  }

  /** After a clock jump, the monotonic clock may have missed some time, so the period starts when the lease was acquired. */
  acceptsWhileStale(now = this.clock.read()): boolean {
    const { acceptSeconds = 0 } = this.#options;
    if (this.#lease === null || acceptSeconds === 0) return false;
    const { bootUs, wallMs } = this.#leaseAcquiredAt;
    const staleUs =
      this.#lease.jumps === now.jumps
        ? now.bootUs - this.#lease.untilUs
        : Math.max(now.bootUs - bootUs, (now.wallMs - wallMs) * 1000);
    return staleUs < acceptSeconds * 1_000_000;
  }

  /** Whether the cached JWT's signing key and issuer are still trusted. */
  #isCurrent(cached: CachedJwt): boolean {
    const isWithdrawn = cached.checkedVersion !== this.revocations.version && this.revocations.isWithdrawn(cached.kid);
    return (
      !isWithdrawn && this.#keys.get(cached.kid) === cached.key && this.#issuers.includes(cached.session.claims.iss)
    );
  }

  #verifyUncached(jwt: string, now: ClockReading): CachedJwt {
    const parsed = parseJwt(jwt);
    if (this.revocations.isWithdrawn(parsed.kid)) throw new InvalidJwt("its key was withdrawn");
    const key = this.#keys.get(parsed.kid);
    if (key === undefined) {
      if (this.keyFetch.onUnknownKey(now.bootUs))
        throw this.#staleError("the verifier is fetching the cluster's keys", now);
      throw new InvalidJwt("no node knows its key");
    }
    checkSignature(parsed, key);
    const claims = readClaims(parsed.payload, this.#issuers, this.#options.audience);
    return { session: verifiedSession(claims, parsed.kid), kid: parsed.kid, key, checkedVersion: Number.NaN };
  }

  #checkTimes(claims: Claims, now: ClockReading): void {
    const nowMs = this.#timeMs(now);
    this.verifiedAtMs = nowMs;
    const { leewayMs } = this.#options;
    if (Math.max(claims.iat, claims.nbf ?? 0) * 1000 > nowMs + leewayMs) throw new InvalidJwt("it is not valid yet");
    if (nowMs >= claims.exp * 1000 + leewayMs) throw new Refused("token_expired", "the JWT has expired");
  }

  /** Once a JWT has expired, its revocation may no longer be stored. */
  hasExpired({ claims }: Pick<VerifiedSession, "claims">): boolean {
    return this.nowMs() >= claims.exp * 1000 + this.#options.leewayMs;
  }

  /** Used to compute a login's age. While the lease is valid, cluster time is more reliable than the wall clock. */
  estimatedClusterTimeMs(): number {
    const now = this.clock.read();
    return isLeaseValid(this.#lease, now) && this.#clusterTime.nowMs > 0 ? this.#clusterMs(now) : this.#timeMs(now);
  }

  /** Returns the time used to validate JWTs: the later of wall time and cluster time. */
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

  #timeMs(now: ClockReading): number {
    return Math.max(now.wallMs, this.#clusterMs(now));
  }

  /** Returns a lower bound on cluster time, because the local clock may run fast. */
  #clusterMs(now: ClockReading): number {
    const elapsedUs = now.bootUs - this.#clusterTime.bootUs;
    return this.#clusterTime.nowMs + Math.floor((elapsedUs - maxDrift(elapsedUs)) / 1000);
  }

  /** Must be called before renewing the lease from the same message. */
  observeClusterTime(nowMs: number, received: ClockReading): void {
    const regressionMs = this.#clusterMs(received) - nowMs;
    const isDelayed = regressionMs >= 0 && regressionMs <= CLOCK_RESET_THRESHOLD_MS && !this.#expectsTimeReset;
    this.#expectsTimeReset = false;
    if (isDelayed) return;
    this.#clusterTime = { nowMs, bootUs: received.bootUs };
    this.clock.setClusterTime(nowMs, received);
    // Expired JWTs may now be valid again, but their revocations may have been deleted.
    if (regressionMs > MAX_TIME_REGRESSION_MS) this.#lease = null;
  }

  /** Called when cluster time may have been set back. The old time applies until a node reports a new one. */
  allowTimeReset(): void {
    this.#expectsTimeReset = true;
  }

  /** Returns `false` if the store is full, in which case the lease must not be renewed. */
  addRevocations(revocations: readonly Revocation[], received: ClockReading): boolean {
    const overflow = revocations.filter((revocation) => !this.revocations.add(revocation, received));
    if (overflow.length === 0) return true;
    this.sweep(received, Infinity);
    return overflow.filter((revocation) => !this.revocations.add(revocation, received)).length === 0;
  }

  /** Call this only after every revocation that the lease covers is stored. */
  renew(lease: Lease, now: ClockReading): void {
    this.#lease = longerLease(this.#lease, lease);
    if (this.#lease === lease) this.#leaseAcquiredAt = now;
    this.sweep(now);
  }

  /** Deletes a batch of expired revocations. */
  sweep(now: ClockReading, count?: number): void {
    const graceMs = this.#options.leewayMs + (this.#lease?.maxStalenessMs ?? 0);
    this.revocations.sweep(now, graceMs, (kid) => this.#keys.has(kid), count);
  }

  /** Reuses unchanged key objects, so that their cached JWTs remain valid. */
  setKeys(keys: Keys): void {
    const reuseIfEqual = (kid: string, key: PublicKey): PublicKey => {
      const existing = this.#keys.get(kid);
      return existing?.equals(key) === true ? existing : key;
    };
    this.#keys = new Map([...keys].map(([kid, key]) => [kid, reuseIfEqual(kid, key)]));
    this.keyFetch.completeFetch();
  }

  /** The previous issuer remains accepted, because its JWTs may not have expired. */
  setIssuer(issuer: string): void {
    if (this.#options.issuers.length > 0 || this.#issuers[0] === issuer) return;
    this.#issuers = [issuer, ...this.#issuers.slice(0, 1)];
  }

  /** Discards the cluster's state when the cluster changes or the verifier closes. */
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

/**
 * Decides whether to accept a JWT, and stores the state that nodes report. It performs no I/O.
 *
 * The order matters. Verification reads the clocks, checks the lease, and then looks up revocations. Updates run in the
 * opposite order: revocations are stored before the lease is renewed.
 */
import { Refused } from "../errors.js";
import { WatchedClock, type Clock, type Reading } from "./clock.js";
import { driftOf, isValid, longer, type Lease } from "./freshness.js";
import { strictObject } from "./tokens/json.js";
import { checkSignature, CLAIMS_DEPTH_MAX, InvalidJwt, parseJwt, readClaims, type Claims } from "./tokens/jwt.js";
import { KeyRequests } from "./tokens/key-requests.js";
import type { Keys, PublicKey } from "./tokens/keys.js";
import { Memory, type Ending, type Revocation } from "./memory.js";
import { Seen } from "./tokens/seen.js";
import { verifiedSession, type VerifiedSession } from "./session.js";

/**
 * Cluster time may go back by this much while the lease stays valid, in milliseconds. Nodes keep revocations for
 * longer.
 */
const LATE_MAX_MS = 10_000;
/** A reported time that is further behind was set back, and is not only late, in milliseconds. */
const SET_BACK_MS = 60_000;
/** After this long without freshness, callers should wait longer before they ask again, in microseconds. */
const LONG_STALE_US = 10_000_000;

/** What a verifier expects of each JWT. */
export interface Expected {
  /** If empty, the verifier accepts the issuer that a node reports. */
  readonly issuers: readonly string[];
  readonly audience: string;
  readonly leewayMs: number;
}

/** A JWT whose signature and claims were checked. */
interface Known {
  readonly session: VerifiedSession;
  readonly kid: string;
  readonly key: PublicKey;
  /** The value of `Memory.news` at the last lookup that found nothing. */
  news: number;
}

export class Core {
  readonly clock: WatchedClock;
  readonly memory: Memory;
  readonly keyRequests = new KeyRequests();
  readonly #expected: Expected;
  /** The issuers that are accepted. While a cluster changes its issuer, there are two. */
  #issuers: readonly string[];
  #keys: Keys = new Map();
  readonly #seen = new Seen<Known>();
  #lease: Lease | null = null;
  /** The last time that a node reported, and our clock at its receipt. */
  #clusterTime = { nowMs: 0, bootUs: 0 };
  /** Cluster time may have been set back, so the next reported time counts, whatever it is. */
  #isTimeInDoubt = false;

  constructor(expected: Expected, clock: Clock, memory = new Memory()) {
    this.memory = memory;
    this.#expected = expected;
    this.#issuers = expected.issuers;
    this.clock = new WatchedClock(clock);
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
    return isValid(this.#lease, this.clock.read()) && this.hasKeys && this.#issuers.length > 0;
  }

  /** Returns the session of a JWT, or throws {@link Refused}. */
  verify(jwt: string): VerifiedSession {
    const now = this.clock.read();
    if (!isValid(this.#lease, now)) throw this.#stale("the verifier may have missed revocations", now);
    if (this.#issuers.length === 0) throw this.#stale("no node has reported the issuer yet", now);
    try {
      const seen = this.#seen.get(jwt);
      const known = seen !== undefined && this.#isCurrent(seen) ? seen : this.#check(jwt, now);
      this.#checkTimes(known.session.claims, now);
      this.#checkEnding(known);
      if (known !== seen) this.#seen.set(jwt, known);
      return known.session;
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
      if (this.memory.isWithdrawn(parsed.kid)) throw new InvalidJwt("its key was withdrawn");
      const key = this.#keys.get(parsed.kid);
      if (key !== undefined) checkSignature(parsed, key);
      const issuers = this.#issuers.length > 0 ? this.#issuers : [String(strictObject(parsed.payload, CLAIMS_DEPTH_MAX)?.members.iss)];
      const claims = readClaims(parsed.payload, issuers, this.#expected.audience);
      // Without a lease, cluster time may be unknown. With a slow wall clock, a new JWT would seem to be from the future.
      if (this.hasExpired({ claims })) throw new Refused("token_expired", "the JWT has expired");
      const ending = this.memory.ending(claims);
      if (ending !== null) throw new Refused(ending, ENDINGS[ending]);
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
  #isCurrent(seen: Known): boolean {
    const isWithdrawn = seen.news !== this.memory.news && this.memory.isWithdrawn(seen.kid);
    return !isWithdrawn && this.#keys.get(seen.kid) === seen.key && this.#issuers.includes(seen.session.claims.iss);
  }

  #check(jwt: string, now: Reading): Known {
    const parsed = parseJwt(jwt);
    if (this.memory.isWithdrawn(parsed.kid)) throw new InvalidJwt("its key was withdrawn");
    const key = this.#keys.get(parsed.kid);
    if (key === undefined) {
      if (this.keyRequests.unknown(now.bootUs)) throw this.#stale("the verifier is fetching the cluster's keys", now);
      throw new InvalidJwt("no node knows its key");
    }
    checkSignature(parsed, key);
    const claims = readClaims(parsed.payload, this.#issuers, this.#expected.audience);
    return { session: verifiedSession(claims, parsed.kid), kid: parsed.kid, key, news: Number.NaN };
  }

  #checkTimes(claims: Claims, now: Reading): void {
    const [nowMs, leewayMs] = [this.#timeMs(now), this.#expected.leewayMs];
    if (Math.max(claims.iat, claims.nbf ?? 0) * 1000 > nowMs + leewayMs) throw new InvalidJwt("it is not valid yet");
    if (nowMs >= claims.exp * 1000 + leewayMs) throw new Refused("token_expired", "the JWT has expired");
  }

  /** Whether a JWT has expired. Its revocation may be deleted then. */
  hasExpired({ claims }: Pick<VerifiedSession, "claims">): boolean {
    return this.nowMs() >= claims.exp * 1000 + this.#expected.leewayMs;
  }

  /** The time by which the age of a login is judged. A fresh verifier knows it better than the wall clock does. */
  bestMs(): number {
    const now = this.clock.read();
    return isValid(this.#lease, now) && this.#clusterTime.nowMs > 0 ? this.#clusterMs(now) : this.#timeMs(now);
  }

  /** The time by which JWTs are judged. A slow wall clock does not make it earlier. */
  nowMs(): number {
    return this.#timeMs(this.clock.read());
  }

  #checkEnding(known: Known): void {
    const { news } = this.memory;
    if (known.news === news) return;
    const ending = this.memory.ending(known.session.claims);
    if (ending !== null) throw new Refused(ending, ENDINGS[ending]);
    known.news = news;
  }

  #stale(why: string, now: Reading): Refused {
    const isLong = this.#lease !== null && now.bootUs - this.#lease.untilUs >= LONG_STALE_US;
    return new Refused("verifier_stale", `${why}; try again`, isLong ? 5 : 1);
  }

  /** The later of the wall clock and cluster time. */
  #timeMs(now: Reading): number {
    return Math.max(now.wallMs, this.#clusterMs(now));
  }

  /** The least that cluster time can be: our clock may run fast. */
  #clusterMs(now: Reading): number {
    const sinceUs = now.bootUs - this.#clusterTime.bootUs;
    return this.#clusterTime.nowMs + Math.floor((sinceUs - driftOf(sinceUs)) / 1000);
  }

  /** Stores the cluster time that a node reported. Call this before the lease of the same message. */
  tellTime(nowMs: number, received: Reading): void {
    const backMs = this.#clusterMs(received) - nowMs;
    const isLate = backMs >= 0 && backMs <= SET_BACK_MS && !this.#isTimeInDoubt;
    this.#isTimeInDoubt = false;
    if (isLate) return;
    this.#clusterTime = { nowMs, bootUs: received.bootUs };
    this.clock.setClusterTime(nowMs, received);
    // JWTs that had expired may be valid again, while their revocations are deleted.
    if (backMs > LATE_MAX_MS) this.#lease = null;
  }

  /** Cluster time may have been set back. Until a node reports it, the old time stays in force. */
  doubtTime(): void {
    this.#isTimeInDoubt = true;
  }

  /** Stores revocations. Returns `false` if there was no room for all: then do not renew the lease. */
  remember(revocations: readonly Revocation[], received: Reading): boolean {
    const withoutRoom = revocations.filter((revocation) => !this.memory.add(revocation, received));
    if (withoutRoom.length === 0) return true;
    this.sweep(received, Infinity);
    return withoutRoom.filter((revocation) => !this.memory.add(revocation, received)).length === 0;
  }

  /** Renews the lease. Call this only after all revocations that it covers are stored. */
  renew(lease: Lease, now: Reading): void {
    this.#lease = longer(this.#lease, lease);
    this.sweep(now);
  }

  /** Deletes some of the revocations that no JWT needs any more. */
  sweep(now: Reading, count?: number): void {
    const beyondMs = this.#expected.leewayMs + (this.#lease?.maxStalenessMs ?? 0);
    this.memory.sweep(now, beyondMs, (kid) => this.#keys.has(kid), count);
  }

  /** Stores the keys of the cluster. A key that has not changed keeps its JWTs verified. */
  setKeys(keys: Keys): void {
    const same = (kid: string, key: PublicKey): PublicKey => {
      const known = this.#keys.get(kid);
      return known?.equals(key) === true ? known : key;
    };
    this.#keys = new Map([...keys].map(([kid, key]) => [kid, same(kid, key)]));
    this.keyRequests.came();
  }

  /** Stores the issuer that a node told. The one before stays accepted, because its JWTs live on. */
  setIssuer(issuer: string): void {
    if (this.#expected.issuers.length > 0 || this.#issuers[0] === issuer) return;
    this.#issuers = [issuer, ...this.#issuers.slice(0, 1)];
  }

  /** Deletes everything, because it belongs to another cluster. */
  clear(): void {
    this.#lease = null;
    this.#clusterTime = { nowMs: 0, bootUs: 0 };
    this.#isTimeInDoubt = false;
    this.setKeys(new Map());
    this.keyRequests.changed();
    this.memory.clear();
    this.#seen.clear();
  }
}

function asRefused(error: unknown): unknown {
  return error instanceof InvalidJwt ? new Refused("token_invalid", `the JWT was rejected: ${error.message}`) : error;
}

const ENDINGS: Readonly<Record<Ending, string>> = {
  session_revoked: "the session was revoked",
  session_changed: "the session has changed; get a new JWT with the session token",
};

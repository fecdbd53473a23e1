package example.curfew.internal.core;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.StepUp;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.MonitoredClock;
import example.curfew.internal.time.Reading;
import example.curfew.internal.time.TimeSource;
import example.curfew.internal.token.Claims;
import example.curfew.internal.token.ParsedJwt;
import example.curfew.internal.token.VerificationKey;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;

/**
 * Decides whether to accept a JWT, without I/O. Any thread may verify, but only one at a time may apply feed messages.
 *
 * <p>Verification reads the lease before the revocations, and updates store the revocations before the lease.
 */
public final class Core {
    /** More than the 2,000,000 that a node retains, because a verifier retains each one slightly longer. */
    public static final int REVOCATIONS_MAX = 8_000_000;
    private static final int SWEEP_BATCH = 2_000;
    private static final long MESSAGE_DELAY_MAX_MS = 60_000;
    private static final long SAFE_SETBACK_MS = 10_000;

    private record ClusterTime(long reportedMs, long receivedUs) {
        long at(Reading now) {
            long elapsedUs = Math.max(0, now.bootUs() - receivedUs);
            return reportedMs + (elapsedUs - Reading.drift(elapsedUs)) / 1000;
        }
    }

    /** Replaced as a whole, so that no thread combines one cluster's lease with another cluster's revocations. */
    private final class ClusterState {
        final RevocationStore revocations = new RevocationStore(capacity);
        volatile Lease lease = Lease.NONE;
        volatile ClusterTime time = new ClusterTime(0, 0);
    }

    private final KeyRing keys = new KeyRing();
    private final SignatureCache cache = new SignatureCache();
    private final MonitoredClock clock;
    private final String audience;
    private final long leewayMs;
    /** How long JWTs are still accepted after the lease expires. */
    private final long acceptUs;
    private final int capacity;
    private volatile List<String> issuers;
    private volatile ClusterState state;
    private volatile boolean closed;

    public Core(List<String> issuers, String audience, Duration leeway, TimeSource time, int capacity) {
        this(issuers, audience, leeway, time, capacity, 0);
    }

    public Core(
            List<String> issuers, String audience, Duration leeway, TimeSource time, int capacity, long acceptSeconds) {
        this.acceptUs = acceptSeconds * 1_000_000;
        this.issuers = issuers;
        this.audience = audience;
        this.leewayMs = leeway.toMillis();
        this.clock = new MonitoredClock(time);
        this.capacity = capacity;
        this.state = new ClusterState();
    }

    public Session verify(String jwt) throws RejectedException {
        if (jwt == null) {
            throw new RejectedException(Reason.TOKEN_MISSING);
        }
        ClusterState cluster = state;
        Reading started = requireFresh(cluster);
        try {
            Session session = authenticate(jwt, cluster, started);
            Reason revoked = cluster.revocations.find(session);
            // Read the time after the lookup, because an expired JWT's revocation may have just been deleted.
            long nowMs = timeMs(cluster, requireFresh(cluster));
            long validFrom = Math.max(Claims.integer(session, "iat"), Claims.integer(session, "nbf"));
            MalformedException.unless(validFrom * 1000 <= nowMs + leewayMs, "it is not valid yet");
            if (hasExpired(session, nowMs)) {
                throw new RejectedException(Reason.TOKEN_EXPIRED);
            } else if (revoked != null) {
                throw new RejectedException(revoked);
            }
            return session;
        } catch (MalformedException error) {
            throw new RejectedException(Reason.TOKEN_INVALID, "the JWT is invalid: " + error.getMessage());
        }
    }

    public void require(Session session, StepUp stepUp) throws RejectedException {
        if (!Claims.meets(session, stepUp, timeMs(state, clock.read()))) {
            throw new RejectedException(stepUp, Claims.explainStepUp(session, stepUp));
        }
    }

    public boolean isReady() {
        return isFresh() && !keys.isEmpty();
    }

    public MonitoredClock clock() {
        return clock;
    }

    public KeyRing keys() {
        return keys;
    }

    public Lease lease() {
        return state.lease;
    }

    public int revocationCount() {
        return state.revocations.size();
    }

    /** Stores a reported cluster time. Call this before renewing the lease from the same message. */
    public void observeTime(long reportedMs, Reading now, boolean afterResync) {
        long behindMs = state.time.at(now) - reportedMs;
        if (behindMs >= 0 && behindMs <= MESSAGE_DELAY_MAX_MS && !afterResync) {
            return;
        }
        if (behindMs > SAFE_SETBACK_MS) {
            // Expired JWTs may be valid again, although their revocations have been deleted.
            dropLease();
        }
        state.time = new ClusterTime(reportedMs, now.bootUs());
        clock.setClusterTime(reportedMs, now);
    }

    /** Returns false if the store is full, in which case the lease must not be renewed. */
    public boolean store(List<Revocation> revocations, Reading now) {
        if (revocationCount() + revocations.size() > capacity) {
            sweep(now, Integer.MAX_VALUE);
        }
        boolean complete = true;
        for (Revocation revocation : revocations) {
            complete &= state.revocations.add(revocation, now);
        }
        return complete;
    }

    public void renew(Lease lease, Reading now) {
        if (lease.acquired().jumps() != state.lease.acquired().jumps() || lease.untilUs() > state.lease.untilUs()) {
            state.lease = lease;
        }
        sweep(now, SWEEP_BATCH);
    }

    public void dropLease() {
        state.lease = Lease.NONE;
    }

    public void sweep(Reading now, int count) {
        long expiredUs = now.bootUs() - (leewayMs + state.lease.maxStalenessMs()) * 1000;
        state.revocations.sweep(expiredUs, id -> keys.get(id) != null, count);
    }

    /** Accepts the issuer that a node reported, along with the previous one, whose JWTs may still be in use. */
    public void learnIssuer(String issuer) {
        issuers = Stream.concat(Stream.of(issuer), issuers.stream()).distinct().limit(2).toList();
    }

    /** Discards the state of the previous cluster. */
    public void reset() {
        dropLease();
        keys.clear();
        state = new ClusterState();
    }

    public void close() {
        closed = true;
    }

    boolean isFresh() {
        return isFresh(state, clock.read());
    }

    /** Returns why a previously accepted JWT is no longer accepted, or null. */
    Reason recheck(Session session) {
        ClusterState cluster = state;
        Reason revoked = cluster.revocations.find(session);
        if (revoked != null) {
            return revoked;
        } else if (hasExpired(session, timeMs(cluster, clock.read()))) {
            return Reason.TOKEN_EXPIRED;
        }
        return isFresh(cluster, clock.read()) && keys.get(session.keyId()) != null ? null : Reason.VERIFIER_STALE;
    }

    private Session authenticate(String jwt, ClusterState cluster, Reading now)
            throws MalformedException, RejectedException {
        SignatureCache.Entry entry = cache.get(jwt);
        if (entry == null || entry.key() != keys.get(entry.session().keyId())
                || cluster.revocations.isWithdrawn(entry.session().keyId())) {
            ParsedJwt parsed = ParsedJwt.parse(jwt);
            MalformedException.unless(!cluster.revocations.isWithdrawn(parsed.keyId()), "its key was withdrawn");
            if (keys.get(parsed.keyId()) == null) {
                // No key could make another system's JWT valid, so it must not cause a fetch or a 503.
                Claims.parse(parsed.payload(), audience);
            }
            VerificationKey key = keys.require(parsed.keyId(), now);
            entry = new SignatureCache.Entry(parsed.verify(key, audience), key);
            cache.put(jwt, entry);
        }
        MalformedException.unless(issuers.contains(entry.session().claims().get("iss")), "its issuer is not accepted");
        return entry.session();
    }

    private Reading requireFresh(ClusterState cluster) throws RejectedException {
        Reading now = clock.read();
        if (!isFresh(cluster, now)) {
            throw new RejectedException(Reason.VERIFIER_STALE);
        }
        return now;
    }

    private boolean isFresh(ClusterState cluster, Reading now) {
        return !closed && cluster.lease.isValidWithin(now, acceptUs) && !issuers.isEmpty();
    }

    private boolean hasExpired(Session session, long nowMs) {
        return nowMs >= Claims.integer(session, "exp") * 1000 + leewayMs;
    }

    private static long timeMs(ClusterState cluster, Reading now) {
        return Math.max(now.wallMs(), cluster.time.at(now));
    }
}

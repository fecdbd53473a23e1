package example.curfew;

import java.time.Duration;

/** Specifies what a verifier does while it can't prove that it has received every revocation. */
public final class StaleMode {
    /** Rejects every JWT with {@link Reason#VERIFIER_STALE}. */
    public static final StaleMode FAIL_CLOSED = new StaleMode(0);
    /** Nodes reject a verifier that declares a longer period. */
    private static final Duration ACCEPT_MAX = Duration.ofDays(1);
    private static final String INVALID_PERIOD =
            "the time to accept JWTs while stale (CURFEW_ACCEPT_SECONDS or acceptUntil) must be 1 to 86400 seconds";

    final long acceptSeconds;

    private StaleMode(long acceptSeconds) {
        this.acceptSeconds = acceptSeconds;
    }

    /**
     * Keeps accepting unexpired JWTs for this long after the lease expires, based on the revocations that are already
     * known. The verifier can then accept a revoked JWT, so confirmed revocations report it as unbounded.
     *
     * @param period from 1 second to 24 hours, rounded down to whole seconds
     */
    public static StaleMode acceptUntil(Duration period) {
        Settings.require(period.toSeconds() >= 1 && period.compareTo(ACCEPT_MAX) <= 0, INVALID_PERIOD);
        return new StaleMode(period.toSeconds());
    }

    /** Parses CURFEW_STALE and CURFEW_ACCEPT_SECONDS, which are empty if they are not set. */
    static StaleMode parse(String name, String seconds) {
        if (name.equals("accept")) {
            Settings.require(seconds.matches("[0-9]{1,9}"), INVALID_PERIOD);
            return acceptUntil(Duration.ofSeconds(Long.parseLong(seconds)));
        }
        Settings.require(name.isEmpty() || name.equals("fail_closed"), "CURFEW_STALE must be fail_closed or accept");
        Settings.require(seconds.isEmpty(), "CURFEW_ACCEPT_SECONDS requires CURFEW_STALE=accept");
        return FAIL_CLOSED;
    }
}

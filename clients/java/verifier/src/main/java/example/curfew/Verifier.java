package example.curfew;

import example.curfew.internal.network.ClusterVerifier;
import example.curfew.internal.time.SystemClock;
import java.time.Duration;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;

/** Verifies JWTs in memory and follows the cluster's revocation feed. Create one per process; it is thread-safe. */
public interface Verifier extends AutoCloseable {
    /**
     * Starts a verifier, which connects in the background.
     *
     * @throws IllegalArgumentException if the API key is missing, unreadable, or ambiguous
     */
    static Verifier start(Settings settings) {
        return new ClusterVerifier(settings.resolve(), new SystemClock());
    }

    /**
     * Waits until the verifier can accept JWTs. It keeps trying to connect even if this method throws.
     *
     * @throws TimeoutException if the verifier is still stale; the message contains the last connection error
     * @throws IllegalStateException if every node rejects the API key, or the verifier is closed
     */
    void awaitReady(Duration timeout) throws InterruptedException, TimeoutException;

    /** Returns whether the verifier can accept JWTs right now, including under {@link StaleMode#acceptUntil}. */
    boolean isReady();

    /**
     * Returns the session of a valid JWT. This method performs no I/O.
     *
     * @throws RejectedException if the JWT is missing, invalid, or revoked, or the verifier is stale
     */
    Session verify(String jwt) throws RejectedException;

    /**
     * Checks that the login of a verified session is strong and recent enough.
     *
     * @throws RejectedException with {@link Reason#REAUTHENTICATION_REQUIRED} if the user must verify a factor
     */
    void require(Session session, StepUp stepUp) throws RejectedException;

    /**
     * Calls {@code onEnd} once when the session is revoked or changed, the JWT expires, its key is withdrawn, or the
     * verifier is stale. The callback must not block, and it may run before this method returns.
     */
    Watch watch(Session session, Consumer<Reason> onEnd);

    /** Disconnects and ends all watches. A closed verifier is permanently stale. */
    @Override
    void close();
}

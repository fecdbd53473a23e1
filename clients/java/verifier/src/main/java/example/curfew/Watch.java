package example.curfew;

import java.util.Optional;

/** Tracks the session of a long-lived stream. Close the watch when the stream finishes. */
public interface Watch extends AutoCloseable {
    /**
     * Returns why the stream must end, if it must. The reason is set before the verifier acknowledges a revocation, so
     * a stream that checks it before each message sends nothing after that acknowledgment.
     */
    Optional<Reason> reason();

    /** Stops watching without invoking the callback. */
    @Override
    void close();
}

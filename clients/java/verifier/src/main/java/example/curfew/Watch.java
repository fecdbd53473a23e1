package example.curfew;

import java.util.Optional;

/** Tracks the session of a long-lived stream. Close the watch when the stream finishes. */
public interface Watch extends AutoCloseable {
    /**
     * Returns why the stream must end, if it must. A stream that checks this before each message sends nothing after
     * a revocation is confirmed.
     */
    Optional<Reason> reason();

    /** Stops watching without invoking the callback. */
    @Override
    void close();
}

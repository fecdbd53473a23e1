package example.curfew.internal.network;

import example.curfew.Verifier;
import java.io.IOException;
import java.net.URI;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/** Remembers the last failure of a background task, and limits how often its retries log a warning. */
final class FailureLog {
    private static final System.Logger LOG = System.getLogger(Verifier.class.getName());
    private static final long WARNING_INTERVAL_NS = TimeUnit.SECONDS.toNanos(10);

    private final String action;
    private long nextWarningNs = System.nanoTime();
    private volatile String last;

    FailureLog(String action) {
        this.action = action;
    }

    void report(URI node, Throwable error) {
        last = "cannot " + action + " at " + node + ": " + (error instanceof IOException ? error.getMessage() : error);
        if (System.nanoTime() - nextWarningNs >= 0 && !Thread.currentThread().isInterrupted()) {
            nextWarningNs = System.nanoTime() + WARNING_INTERVAL_NS;
            LOG.log(System.Logger.Level.WARNING, last, error instanceof IOException ? null : error);
        } else {
            LOG.log(System.Logger.Level.DEBUG, last);
        }
    }

    void clear() {
        last = null;
    }

    Optional<String> last() {
        return Optional.ofNullable(last);
    }
}

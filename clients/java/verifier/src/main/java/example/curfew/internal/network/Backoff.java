package example.curfew.internal.network;

import java.util.concurrent.ThreadLocalRandom;

/** An exponentially growing interval. */
record Backoff(long minMs, long maxMs) {
    long at(long attempt) {
        return Math.min(maxMs, minMs << Math.min(attempt, 20));
    }

    /** Returns 50% to 100% of an interval, so that verifiers don't all act at the same time. */
    static long jitter(long interval) {
        return ThreadLocalRandom.current().nextLong(interval / 2, interval + 1);
    }
}

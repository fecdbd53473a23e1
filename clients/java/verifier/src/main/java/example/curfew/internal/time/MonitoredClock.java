package example.curfew.internal.time;

/**
 * Detects pauses that the monotonic clock misses, because {@code System.nanoTime} stops while Linux is suspended.
 * A pause appears as a jump in the wall clock or the uptime, and a jump invalidates leases, anchors, and nonces.
 */
public final class MonitoredClock {
    /** Smaller offset changes are noise, because the wall clock has millisecond resolution. */
    private static final long NOISE_US = 5_000;
    private static final long JUMP_US = 100_000 - NOISE_US;
    private static final long UPTIME_RESOLUTION_US = 10_000;
    private static final long READ_GAP_MAX_US = 1_000;
    private static final int READ_ATTEMPTS = 4;

    private final TimeSource source;
    private volatile Reading baseline;
    /** Until a node reports cluster time, any wall clock is assumed to be ahead of it. */
    private volatile long clusterOffsetUs = Long.MIN_VALUE;
    private long suspendedMaxUs = Long.MAX_VALUE;

    public MonitoredClock(TimeSource source) {
        this.source = source;
        baseline = readTogether(0);
        detectSuspend();
    }

    public Reading read() {
        Reading previous = baseline;
        var now = new Reading(source.bootUs(), source.wallMs(), previous.jumps());
        return Math.abs(now.offsetUs() - previous.offsetUs()) <= NOISE_US ? now : detectJump();
    }

    public void setClusterTime(long clusterMs, Reading at) {
        clusterOffsetUs = clusterMs * 1000 - at.bootUs();
    }

    /** Detects a suspend that a wall clock step has hidden. One background thread must call this regularly. */
    public void detectSuspend() {
        long beforeUs = source.bootUs();
        source.uptimeMs().ifPresent(uptimeMs -> {
            long minUs = uptimeMs * 1000 - source.bootUs();
            long maxUs = uptimeMs * 1000 + UPTIME_RESOLUTION_US - beforeUs;
            boolean suspended = minUs - (JUMP_US - UPTIME_RESOLUTION_US) > suspendedMaxUs;
            // Keep the lowest bound, so that short suspends add up to a jump.
            suspendedMaxUs = suspended ? maxUs : Math.min(maxUs, suspendedMaxUs);
            if (suspended) {
                recordJump();
            }
        });
    }

    private synchronized Reading detectJump() {
        long previousUs = baseline.offsetUs();
        Reading now = readTogether(baseline.jumps());
        boolean corrected = previousUs - now.offsetUs() > JUMP_US && previousUs - JUMP_US > clusterOffsetUs;
        if (corrected || now.offsetUs() - previousUs > JUMP_US) {
            recordJump();
        } else {
            baseline = now;
        }
        return baseline;
    }

    private synchronized void recordJump() {
        baseline = readTogether(baseline.jumps() + 1);
    }

    /** Retries if the thread was descheduled between the two clocks. */
    private Reading readTogether(long jumps) {
        for (int attempt = 1;; attempt++) {
            long beforeUs = source.bootUs();
            long wallMs = source.wallMs();
            long afterUs = source.bootUs();
            if (afterUs - beforeUs <= READ_GAP_MAX_US || attempt == READ_ATTEMPTS) {
                return new Reading(afterUs, wallMs, jumps);
            }
        }
    }
}

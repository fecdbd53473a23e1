package example.curfew.internal.time;

/** A simultaneous reading of both clocks, with the number of jumps detected so far. */
public record Reading(long bootUs, long wallMs, long jumps) {
    /** Returns the maximum drift between two clocks over a nonnegative interval: 0.1%, rounded up. */
    public static long drift(long interval) {
        return (interval + 999) / 1000;
    }

    long offsetUs() {
        return wallMs * 1000 - bootUs;
    }
}

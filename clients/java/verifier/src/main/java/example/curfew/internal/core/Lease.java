package example.curfew.internal.core;

import example.curfew.internal.time.Reading;

/** Permission to accept JWTs before {@code untilUs}. Every revocation before {@code asOfUs} is known. */
public record Lease(long asOfUs, long untilUs, Reading acquired, long maxStalenessMs) {
    public static final Lease NONE = new Lease(0, 0, new Reading(0, 0, -1), 0);

    public boolean isValid(Reading now) {
        return acquired.jumps() == now.jumps() && now.bootUs() < untilUs;
    }

    /** Also allows a lease that expired recently. Without any lease, the stored revocations may be incomplete. */
    boolean isValidWithin(Reading now, long graceUs) {
        return isValid(now) || graceUs > 0 && this != NONE && staleUs(now) < graceUs;
    }

    private long staleUs(Reading now) {
        if (acquired.jumps() == now.jumps()) {
            return now.bootUs() - untilUs;
        }
        // The boot clock may have missed a pause, so assume that the lease expired as soon as it was acquired.
        return Math.max(now.bootUs() - Math.min(untilUs, acquired.bootUs()), (now.wallMs() - acquired.wallMs()) * 1000);
    }
}

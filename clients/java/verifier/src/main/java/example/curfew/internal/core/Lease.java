package example.curfew.internal.core;

import example.curfew.internal.time.Reading;

/** Permission to accept JWTs before {@code untilUs}. Every revocation before {@code asOfUs} is known. */
public record Lease(long asOfUs, long untilUs, long jumps, long maxStalenessMs) {
    public static final Lease NONE = new Lease(0, 0, -1, 0);

    public boolean isValid(Reading now) {
        return jumps == now.jumps() && now.bootUs() < untilUs;
    }
}

package example.curfew.internal.core;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.internal.time.Reading;
import org.junit.jupiter.api.Test;

class LeaseTest {
    private static final long GRACE_US = 60_000_000;
    private final Lease lease = new Lease(0, 2_000_000, new Reading(0, 0, 0), 2_000);

    @Test
    void gracePeriodStartsWhenTheLeaseExpires() {
        assertTrue(lease.isValidWithin(new Reading(61_999_999, 61_999, 0), GRACE_US));
        assertFalse(lease.isValidWithin(new Reading(62_000_000, 62_000, 0), GRACE_US));
        assertFalse(Lease.NONE.isValidWithin(lease.acquired(), GRACE_US));
    }

    @Test
    void eitherClockEndsTheGracePeriodAfterAJump() {
        assertTrue(lease.isValidWithin(new Reading(0, 59_999, 1), GRACE_US));
        assertFalse(lease.isValidWithin(new Reading(0, 60_000, 1), GRACE_US));
        assertFalse(lease.isValidWithin(new Reading(GRACE_US, 0, 1), GRACE_US));
    }
}

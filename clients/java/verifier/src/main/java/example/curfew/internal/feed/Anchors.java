package example.curfew.internal.feed;

import example.curfew.internal.core.Lease;
import example.curfew.internal.time.Reading;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.IntStream;

/** Relates the nodes' clocks to the verifier's through echoed nonces, and calculates leases from heartbeats. */
final class Anchors {
    private static final long LIFETIME_US = 120_000_000;
    private static final long REFRESH_US = 30_000_000;
    private static final int ANCHORS_MAX = 16;
    private static final int NONCES_MAX = 8;

    private record Anchor(Reading sent, String boot, long bootMs) {
        boolean isWithin(long ageUs, Reading now) {
            return sent.jumps() == now.jumps() && now.bootUs() - sent.bootUs() <= ageUs;
        }
    }

    private final List<Anchor> anchors = new ArrayList<>();
    private final Map<String, Reading> nonces = new LinkedHashMap<>();

    void expect(String nonce, Reading now) {
        if (nonces.size() >= NONCES_MAX) {
            nonces.remove(nonces.keySet().iterator().next());
        }
        nonces.put(nonce, now);
    }

    void discardNonces() {
        nonces.clear();
    }

    /** Stores an anchor and returns true if the nonce belongs to an outstanding request. */
    boolean redeem(String nonce, Freshness response, Reading now) {
        Reading sent = nonces.remove(nonce);
        if (sent == null || sent.jumps() != now.jumps()) {
            return false;
        }
        anchors.removeIf(anchor -> !anchor.isWithin(LIFETIME_US, now));
        if (anchors.size() >= ANCHORS_MAX) {
            // Thin out the densest part. A delayed stream needs the oldest anchor.
            int densest = IntStream.range(1, anchors.size() - 1).boxed()
                    .min(Comparator.comparingLong(this::gapAroundUs)).orElseThrow();
            anchors.remove(densest);
        }
        anchors.add(new Anchor(sent, response.boot(), response.bootMs()));
        return true;
    }

    boolean needsRefresh(String boot, Reading now) {
        return anchors.stream().noneMatch(anchor -> anchor.boot.equals(boot) && anchor.isWithin(REFRESH_US, now));
    }

    /** The arithmetic cannot overflow, because protocol integers are at most 2^53. */
    Optional<Lease> leaseFrom(Freshness heartbeat, Reading now) {
        long knownMs = heartbeat.bootMs() - heartbeat.stalenessMs();
        if (!heartbeat.fresh() || knownMs < 0) {
            return Optional.empty();
        }
        long maxMs = heartbeat.maxStalenessMs();
        return anchors.stream()
                .filter(anchor -> anchor.boot.equals(heartbeat.boot()) && anchor.isWithin(LIFETIME_US, now))
                // A later anchor proves nothing, because the node may have been paused in between.
                .filter(anchor -> anchor.bootMs <= heartbeat.bootMs())
                .map(anchor -> {
                    long elapsedMs = knownMs - anchor.bootMs;
                    return Math.min(now.bootUs(), anchor.sent.bootUs() + elapsedMs * 1000 - Math.abs(elapsedMs));
                })
                .max(Long::compare)
                .map(asOfUs -> new Lease(asOfUs, asOfUs + maxMs * 1000 - maxMs, now, maxMs));
    }

    private long gapAroundUs(int index) {
        return anchors.get(index + 1).sent.bootUs() - anchors.get(index - 1).sent.bootUs();
    }
}

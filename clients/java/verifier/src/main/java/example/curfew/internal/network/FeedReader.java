package example.curfew.internal.network;

import example.curfew.internal.core.Core;
import example.curfew.internal.core.Lease;
import example.curfew.internal.feed.Tracker;
import example.curfew.internal.time.Reading;
import java.io.IOException;
import java.net.URI;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Consumer;

/** Reads one stream until it fails, the list must be fetched again, or another node proves to be fresher. */
final class FeedReader {
    private static final long POLL_MS = 50;
    private static final long DELAY_MIN_MS = 1_000;
    private static final long HEARTBEAT_SLACK_MS = 500;
    private static final long SILENCE_MAX_MS = 30_000;

    private final Core core;
    private final Tracker tracker;
    private final NodeClient client;
    private final List<URI> nodes;
    private Future<URI> search;

    FeedReader(Core core, Tracker tracker, NodeClient client, List<URI> nodes) {
        this.core = core;
        this.tracker = tracker;
        this.client = client;
        this.nodes = nodes;
    }

    /** Follows the first node, reports the name of each event, and returns the node to follow next. */
    URI read(Consumer<String> onEvent) throws IOException, InterruptedException, ExecutionException {
        URI node = nodes.getFirst();
        try (Exchange exchange = client.stream(node, NodeClient.newNonce(tracker), tracker.position());
                var acknowledger = new Acknowledger(tracker, client, node, exchange)) {
            long openedUs = core.clock().read().bootUs();
            long lastEventUs = openedUs;
            for (byte[] chunk = exchange.read(POLL_MS); chunk != null; chunk = exchange.read(POLL_MS)) {
                List<String> events = tracker.onStream(chunk);
                events.forEach(onEvent);
                if (tracker.needsList()) {
                    return node;
                }
                Reading now = core.clock().read();
                if (!events.isEmpty()) {
                    lastEventUs = now.bootUs();
                } else if ((now.bootUs() - lastEventUs) / 1000 > toleratedDelayMs() + SILENCE_MAX_MS) {
                    throw new IOException("the node stopped sending events");
                }
                acknowledger.poll(now);
                if (!isDelayed(now, openedUs)) {
                    cancelSearch();
                } else if (search == null) {
                    search = client.submit(new NodeSearch(core, client, nodes, tracker.position()), exchange);
                } else if (search.isDone()) {
                    return search.get();
                }
            }
            throw new IOException("the node closed the stream");
        } finally {
            cancelSearch();
            tracker.resetStream();
        }
    }

    /** Returns whether the stream has stopped renewing the lease, or renews it with old data. */
    private boolean isDelayed(Reading now, long openedUs) {
        Lease lease = core.lease();
        long sinceRenewalMs = (now.bootUs() - Math.max(tracker.renewedUs(), openedUs)) / 1000;
        long dataAgeMs = (now.bootUs() - Math.max(lease.asOfUs(), openedUs)) / 1000;
        long toleratedMs = toleratedDelayMs();
        return sinceRenewalMs > toleratedMs || dataAgeMs > Math.max(lease.maxStalenessMs() * 5 / 8, toleratedMs);
    }

    /** Allows three missed heartbeats, but leaves half of the lease for finding another node. */
    private long toleratedDelayMs() {
        long heartbeatMs = tracker.stream() == null ? 0 : tracker.stream().heartbeatMs();
        long delayMs = Math.max(heartbeatMs * 3, DELAY_MIN_MS);
        if (core.lease() != Lease.NONE) {
            delayMs = Math.min(delayMs, core.lease().maxStalenessMs() / 2);
        }
        return Math.max(delayMs, heartbeatMs + HEARTBEAT_SLACK_MS);
    }

    private void cancelSearch() {
        if (search != null) {
            search.cancel(true);
            search = null;
        }
    }
}

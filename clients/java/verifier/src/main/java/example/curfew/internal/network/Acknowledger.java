package example.curfew.internal.network;

import example.curfew.internal.feed.StreamState;
import example.curfew.internal.feed.Tracker;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.Reading;
import java.net.URI;
import java.util.Objects;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/** Schedules the acknowledgments of one stream, with at most one in flight. */
final class Acknowledger implements AutoCloseable {
    private static final long RETRY_US = 1_000_000;
    private static final long BATCH_HEARTBEATS = 16;
    private static final long NEVER = Long.MAX_VALUE;

    private final FailureLog failures = new FailureLog("acknowledge revocations");
    private final Tracker tracker;
    private final NodeClient client;
    private final URI node;
    private final Exchange exchange;
    private Future<byte[]> response;
    private StreamState.Acknowledgment sent;
    private long batchDueUs = NEVER;
    private long retryAtUs;
    private long anchorRetryAtUs;

    Acknowledger(Tracker tracker, NodeClient client, URI node, Exchange exchange) {
        this.tracker = tracker;
        this.client = client;
        this.node = node;
        this.exchange = exchange;
    }

    /** Processes a finished acknowledgment, and sends the next one if it is due. */
    void poll(Reading now) throws InterruptedException {
        StreamState stream = tracker.stream();
        if (stream == null || response != null && !finish(stream, now)) {
            return;
        }
        if (stream.hasUnacknowledged() && batchDueUs == NEVER) {
            batchDueUs = now.bootUs() + Backoff.jitter(stream.heartbeatMs() * BATCH_HEARTBEATS * 1000);
        }
        boolean needsAnchor = now.bootUs() >= anchorRetryAtUs && tracker.needsAnchor(now);
        boolean due = stream.isConfirmationWaiting() || needsAnchor || now.bootUs() >= batchDueUs;
        if (due && now.bootUs() >= retryAtUs) {
            StreamState.Acknowledgment ack = stream.acknowledgment(now);
            String nonce = NodeClient.newNonce(tracker);
            sent = ack;
            batchDueUs = NEVER;
            response = client.submit(() -> client.acknowledge(node, nonce, ack), exchange);
        }
    }

    @Override
    public void close() {
        if (response != null) {
            response.cancel(true);
        }
    }

    /** Returns false while the request is still in flight. */
    private boolean finish(StreamState stream, Reading now) throws InterruptedException {
        if (!response.isDone()) {
            return false;
        }
        try {
            tracker.onAckResponse(response.get());
            stream.markAcknowledged(sent);
            if (tracker.needsAnchor(now)) {
                // The response came from a different process, so an immediate retry would loop.
                anchorRetryAtUs = now.bootUs() + RETRY_US;
            }
        } catch (ExecutionException | MalformedException error) {
            failures.report(node, Objects.requireNonNullElse(error.getCause(), error));
            retryAtUs = now.bootUs() + Backoff.jitter(RETRY_US);
        }
        response = null;
        return true;
    }
}

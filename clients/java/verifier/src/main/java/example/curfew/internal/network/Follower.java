package example.curfew.internal.network;

import example.curfew.Verifier;
import example.curfew.internal.core.Core;
import example.curfew.internal.feed.Tracker;
import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ExecutionException;

/** Follows one node at a time, and fails over with backoff until it is interrupted. */
final class Follower implements Runnable {
    private static final System.Logger LOG = System.getLogger(Verifier.class.getName());
    private static final int PAGES_MAX = 10_000;
    private static final long FULL_DELAY_MS = 10_000;
    private static final long FAILOVER_DELAY_MS = 30;
    private static final Backoff RETRY = new Backoff(100, 1_000);
    private static final Backoff REJECTED_RETRY = new Backoff(10_000, 60_000);

    private final Core core;
    private final Tracker tracker;
    private final NodeClient client;
    private final FailureLog failures;
    private volatile List<URI> nodes;
    /** Consecutive attempts in which a node rejected the API key. */
    private volatile long rejections;
    /** Attempts since the last heartbeat. */
    private long attempts;

    Follower(Core core, Tracker tracker, NodeClient client, List<URI> nodes, FailureLog failures) {
        this.core = core;
        this.tracker = tracker;
        this.client = client;
        this.failures = failures;
        var shuffled = new ArrayList<>(nodes);
        Collections.shuffle(shuffled);
        this.nodes = shuffled;
    }

    /** Returns all nodes, starting with the current one. */
    List<URI> nodes() {
        return nodes;
    }

    boolean isKeyRejected() {
        return rejections >= nodes.size();
    }

    @Override
    public void run() {
        try {
            while (true) {
                var rotated = new ArrayList<>(nodes);
                Collections.rotate(rotated, -nodes.indexOf(follow(nodes.get(0))));
                nodes = rotated;
                attempts++;
                Thread.sleep(Backoff.jitter(delayMs()));
            }
        } catch (InterruptedException closed) {
            Thread.currentThread().interrupt();
        }
    }

    /** Returns the node to follow next. */
    private URI follow(URI node) throws InterruptedException {
        try {
            if (tracker.needsList()) {
                fetchList(node);
            }
            return new FeedReader(core, tracker, client, nodes).read(this::onEvent);
        } catch (IOException | ExecutionException | RuntimeException | OutOfMemoryError error) {
            // The application may recover from an OutOfMemoryError, and must not be left with a dead feed.
            failures.report(node, error);
            rejections = error instanceof StatusException status && status.isKeyRejected() ? rejections + 1 : 0;
            if (error instanceof StatusException status && status.isBadRequest()) {
                tracker.requireList(0);
            }
            return nodes.get(1 % nodes.size());
        }
    }

    private void fetchList(URI node) throws IOException, InterruptedException {
        String cursor = null;
        for (int page = 0; page < PAGES_MAX; page++) {
            cursor = tracker.onListPage(client.list(node, NodeClient.newNonce(tracker), cursor));
            if (cursor == null) {
                return;
            }
        }
        throw new IOException("the revocation list has too many pages");
    }

    private void onEvent(String name) {
        if (name.equals("hello")) {
            rejections = 0;
            failures.clear();
            // Key events are not replayed, so one may have been missed between streams.
            core.keys().requestFetch();
            LOG.log(System.Logger.Level.INFO, "following the revocation feed at {0}", nodes.get(0));
        } else if (name.equals("heartbeat")) {
            attempts = 0;
        }
    }

    private long delayMs() {
        if (tracker.isFull()) {
            return FULL_DELAY_MS;
        } else if (isKeyRejected()) {
            return REJECTED_RETRY.at(rejections - nodes.size());
        }
        return attempts < nodes.size() ? FAILOVER_DELAY_MS : RETRY.at(attempts - nodes.size());
    }
}

package example.curfew.internal.network;

import example.curfew.Verifier;
import example.curfew.internal.core.Core;
import example.curfew.internal.core.Lease;
import example.curfew.internal.feed.Messages;
import example.curfew.internal.feed.Position;
import example.curfew.internal.json.JsonObject;
import example.curfew.internal.time.Reading;
import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;

/**
 * Probes until it finds a node that is fresher than the verifier, or is interrupted. The current stream stays open
 * meanwhile, because every closed stream makes confirmed revocations wait for a full lease.
 *
 * @param nodes all nodes, starting with the current one
 */
record NodeSearch(Core core, NodeClient client, List<URI> nodes, Position position) implements Callable<URI> {
    private static final System.Logger LOG = System.getLogger(Verifier.class.getName());
    private static final Backoff DELAY = new Backoff(50, 4_000);
    private static final Backoff TIMEOUT = new Backoff(500, 4_000);
    private static final long MARGIN_MS = 250;
    private static final long OVERSLEEP_MAX_MS = 100;

    @Override
    public URI call() throws InterruptedException {
        long staleRounds = 0;
        for (long round = 0;; round++) {
            // A process that oversleeps is itself the cause of the delay, but it must leave a dead node eventually.
            boolean toleratesOversleep = DELAY.at(round) == DELAY.maxMs();
            if (!sleepOnTime(Backoff.jitter(DELAY.at(round))) && !toleratesOversleep) {
                continue;
            }
            long timeoutMs = TIMEOUT.at(staleRounds);
            var candidates = new ArrayList<>(nodes.subList(1, nodes.size()));
            if (candidates.isEmpty() || !core.lease().isValid(core.clock().read())) {
                // The problem may be limited to one connection.
                candidates.add(nodes.getFirst());
                staleRounds++;
            }
            for (URI node : candidates) {
                if (isFresher(node, timeoutMs)) {
                    if (sleepOnTime(graceMs()) || toleratesOversleep) {
                        return node;
                    }
                    break;
                }
            }
        }
    }

    private boolean isFresher(URI node, long timeoutMs) throws InterruptedException {
        Reading sent = core.clock().read();
        try {
            JsonObject page = Messages.parse(client.probe(node, position, timeoutMs));
            Lease lease = core.lease();
            return page.bool("fresh") && (lease.acquired().jumps() != sent.jumps()
                    || (sent.bootUs() - lease.asOfUs()) / 1000 > page.integer("staleness_ms") + MARGIN_MS);
        } catch (IOException error) {
            LOG.log(System.Logger.Level.DEBUG, "cannot probe {0}: {1}", node, error.getMessage());
            return false;
        }
    }

    /** Returns how much longer the current stream has to recover. */
    private long graceMs() {
        Reading now = core.clock().read();
        Lease lease = core.lease();
        return lease.isValid(now) ? Math.min(MARGIN_MS, (lease.untilUs() - now.bootUs()) / 1000 / 2) : MARGIN_MS;
    }

    private boolean sleepOnTime(long durationMs) throws InterruptedException {
        long startedUs = core.clock().read().bootUs();
        Thread.sleep(durationMs);
        return (core.clock().read().bootUs() - startedUs) / 1000 <= durationMs + OVERSLEEP_MAX_MS;
    }
}

package example.curfew.internal.network;

import example.curfew.internal.core.Core;
import example.curfew.internal.feed.Messages;
import example.curfew.internal.token.Jwks;
import java.io.IOException;
import java.net.URI;
import java.util.List;
import java.util.function.Supplier;

/** Fetches the public keys at startup, on request, and at least every five minutes. */
record KeyFetcher(Core core, NodeClient client, Supplier<List<URI>> nodes, boolean needsIssuer, FailureLog failures)
        implements Runnable {
    private static final long REFRESH_MS = 300_000;
    private static final Backoff RETRY = new Backoff(200, 5_000);

    @Override
    public void run() {
        try {
            long failedRounds = 0;
            while (true) {
                failedRounds = fetch() ? 0 : failedRounds + 1;
                core.keys().awaitRequest(Backoff.jitter(failedRounds == 0 ? REFRESH_MS : RETRY.at(failedRounds - 1)));
            }
        } catch (InterruptedException closed) {
            Thread.currentThread().interrupt();
        }
    }

    private boolean fetch() throws InterruptedException {
        for (URI node : nodes.get()) {
            long request = core.keys().beginFetch();
            try {
                if (needsIssuer) {
                    byte[] metadata = client.getPublic(node, "/.well-known/openid-configuration").body();
                    core.learnIssuer(Messages.parse(metadata).string("issuer"));
                }
                NodeClient.Response response = client.getPublic(node, "/.well-known/jwks.json?alg=all");
                boolean stale = response.headers().allValues("Curfew-Stale").contains("true");
                core.keys().finishFetch(request, Jwks.parse(response.body()), stale);
                if (!stale) {
                    failures.clear();
                    return true;
                }
            } catch (IOException | RuntimeException error) {
                failures.report(node, error);
            }
        }
        return false;
    }
}

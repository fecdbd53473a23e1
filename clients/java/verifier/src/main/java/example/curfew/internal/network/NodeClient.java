package example.curfew.internal.network;

import static java.nio.charset.StandardCharsets.UTF_8;

import example.curfew.internal.feed.Position;
import example.curfew.internal.feed.StreamState;
import example.curfew.internal.feed.Tracker;
import example.curfew.internal.json.JsonWriter;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.token.Base64Url;
import example.curfew.internal.token.Jwks;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.net.http.HttpTimeoutException;
import java.security.SecureRandom;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;

/** Sends the feed protocol's requests. Every response except the stream has a size limit and a deadline. */
final class NodeClient {
    static final long TIMEOUT_MS = 3_000;
    private static final int LIST_MAX_BYTES = 16 << 20;
    private static final int ACK_MAX_BYTES = 64 << 10;
    private static final SecureRandom RANDOM = new SecureRandom();

    record Response(HttpHeaders headers, byte[] body) {}

    private final String staleQuery;
    private final ExecutorService workers;
    private final Transport transport;

    NodeClient(ResolvedSettings settings, ExecutorService workers) {
        this.staleQuery = settings.acceptSeconds() == 0
                ? "stale=fail_closed" : "stale=accept&accept_seconds=" + settings.acceptSeconds();
        this.workers = workers;
        this.transport = new Transport(settings, workers);
    }

    /** Generates a nonce and registers it for a request that is about to be sent. */
    static String newNonce(Tracker tracker) {
        byte[] bytes = new byte[16];
        RANDOM.nextBytes(bytes);
        String nonce = Base64Url.encode(bytes);
        tracker.expect(nonce);
        return nonce;
    }

    Response getPublic(URI node, String path) throws IOException, InterruptedException {
        return fetch(request(node, path), false, Jwks.MAX_BYTES, TIMEOUT_MS);
    }

    byte[] list(URI node, String nonce, String cursor) throws IOException, InterruptedException {
        String query = "?limit=1000&nonce=" + nonce + (cursor == null ? "" : "&cursor=" + encode(cursor));
        return fetch(feedRequest(node, query), true, LIST_MAX_BYTES, TIMEOUT_MS).body;
    }

    byte[] probe(URI node, Position after, long timeoutMs) throws IOException, InterruptedException {
        return fetch(feedRequest(node, "?limit=1&after=" + encode(after)), true, LIST_MAX_BYTES, timeoutMs).body;
    }

    Exchange stream(URI node, String nonce, Position after) throws IOException, InterruptedException {
        String query = "?ack=1&" + staleQuery + "&nonce=" + nonce + "&after=" + encode(after);
        return transport.open(feedRequest(node, "/stream" + query), true, TIMEOUT_MS);
    }

    byte[] acknowledge(URI node, String nonce, StreamState.Acknowledgment ack)
            throws IOException, InterruptedException {
        String body = JsonWriter.write(
                Map.of("subscriber", ack.subscriber(), "index", ack.index(), "held_ms", ack.heldMs(), "nonce", nonce));
        HttpRequest.Builder request = feedRequest(node, "/ack").header("Content-Type", "application/json");
        return fetch(request.POST(HttpRequest.BodyPublishers.ofString(body)), true, ACK_MAX_BYTES, TIMEOUT_MS).body;
    }

    /** Runs requests in the background, and wakes the stream's reader when the result is available. */
    <T> Future<T> submit(Callable<T> requests, Exchange stream) {
        var task = new FutureTask<>(requests) {
            @Override
            protected void done() {
                stream.wake();
            }
        };
        workers.execute(task);
        return task;
    }

    void close() {
        transport.close();
    }

    private Response fetch(HttpRequest.Builder request, boolean authenticated, int maxBytes, long timeoutMs)
            throws IOException, InterruptedException {
        long startedNs = System.nanoTime();
        try (Exchange exchange = transport.open(request, authenticated, timeoutMs)) {
            HttpHeaders headers = exchange.awaitHeaders(timeoutMs);
            var body = new ByteArrayOutputStream();
            while (true) {
                long remainingMs = timeoutMs - (System.nanoTime() - startedNs) / 1_000_000;
                byte[] chunk = exchange.read(remainingMs);
                if (chunk == null) {
                    return new Response(headers, body.toByteArray());
                } else if (remainingMs <= 0) {
                    throw new HttpTimeoutException("the response stalled");
                }
                MalformedException.unless(chunk.length <= maxBytes - body.size(), "the response is too large");
                body.writeBytes(chunk);
            }
        }
    }

    private static HttpRequest.Builder feedRequest(URI node, String suffix) {
        return request(node, "/v1/revocations" + suffix)
                .header("Curfew-Scopes", "session, user, all, key, change, application");
    }

    private static HttpRequest.Builder request(URI node, String path) {
        return HttpRequest.newBuilder(node.resolve(path)).header("Cache-Control", "no-cache");
    }

    private static String encode(Object value) {
        return URLEncoder.encode(value.toString(), UTF_8);
    }
}

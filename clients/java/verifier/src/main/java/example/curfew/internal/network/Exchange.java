package example.curfew.internal.network;

import java.io.IOException;
import java.net.http.HttpClient;
import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.net.ssl.SSLException;

/**
 * One HTTP request whose response is read with timeouts and backpressure. {@code HttpRequest.timeout} is unsuitable,
 * because it covers only the headers in some JDK versions and the entire body in others.
 */
final class Exchange implements AutoCloseable {
    private static final byte[] NO_BYTES = {};

    private final CompletableFuture<HttpResponse.ResponseInfo> head = new CompletableFuture<>();
    private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();
    private final CompletableFuture<Void> completion = new CompletableFuture<>();
    /** Holds at most one chunk, because the next one is requested only after a read, plus any wakeups. */
    private final BlockingQueue<byte[]> chunks = new LinkedBlockingQueue<>();
    private final Future<?> task;

    Exchange(HttpClient client, HttpRequest request, ExecutorService workers) {
        // sendAsync would depend on the common pool, which the application may have saturated.
        task = workers.submit(() -> {
            try {
                client.send(request, info -> {
                    head.complete(info);
                    return HttpResponse.BodySubscribers.fromSubscriber(new Receiver());
                });
                completion.complete(null);
            } catch (IOException | InterruptedException | RuntimeException error) {
                head.completeExceptionally(error);
                completion.completeExceptionally(error);
            }
            wake();
        });
    }

    /** Waits for the headers of a successful response. */
    HttpHeaders awaitHeaders(long timeoutMs) throws IOException, InterruptedException {
        HttpResponse.ResponseInfo info = await(head, timeoutMs);
        if (info.statusCode() != 200) {
            throw new StatusException(info.statusCode());
        }
        return info.headers();
    }

    /** Returns the next bytes, an empty array after a timeout or wakeup, or null at the end of the body. */
    byte[] read(long timeoutMs) throws IOException, InterruptedException {
        if (completion.isDone() && chunks.isEmpty()) {
            await(completion, 0);
            return null;
        }
        byte[] chunk = Objects.requireNonNullElse(chunks.poll(timeoutMs, TimeUnit.MILLISECONDS), NO_BYTES);
        if (chunk != NO_BYTES) {
            subscription.join().request(1);
        }
        return chunk;
    }

    /** Makes a waiting {@link #read} return. */
    void wake() {
        chunks.add(NO_BYTES);
    }

    /** Aborts the connection, unless the response is complete and the connection can be reused. */
    @Override
    public void close() {
        if (!completion.isDone()) {
            subscription.thenAccept(Flow.Subscription::cancel);
            task.cancel(true);
        }
    }

    private static <T> T await(Future<T> future, long timeoutMs) throws IOException, InterruptedException {
        try {
            return future.get(timeoutMs, TimeUnit.MILLISECONDS);
        } catch (TimeoutException error) {
            throw new HttpTimeoutException("the node did not respond in time");
        } catch (ExecutionException error) {
            Throwable cause = error.getCause();
            throw new IOException(cause + (cause instanceof SSLException ? "; check CURFEW_CA_FILE" : ""), cause);
        }
    }

    private final class Receiver implements Flow.Subscriber<List<ByteBuffer>> {
        @Override
        public void onSubscribe(Flow.Subscription body) {
            subscription.complete(body);
            body.request(1);
        }

        @Override
        public void onNext(List<ByteBuffer> buffers) {
            ByteBuffer joined = ByteBuffer.allocate(buffers.stream().mapToInt(ByteBuffer::remaining).sum());
            buffers.forEach(joined::put);
            chunks.add(joined.array());
        }

        @Override
        public void onError(Throwable error) {
            // HttpClient.send throws the same error.
        }

        @Override
        public void onComplete() {
            // HttpClient.send returns.
        }
    }
}

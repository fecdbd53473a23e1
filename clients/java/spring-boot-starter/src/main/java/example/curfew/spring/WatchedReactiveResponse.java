package example.curfew.spring;

import example.curfew.Reason;
import example.curfew.Session;
import example.curfew.Verifier;
import example.curfew.Watch;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;
import org.reactivestreams.Publisher;
import org.springframework.core.io.buffer.DataBuffer;
import org.springframework.core.io.buffer.DataBufferUtils;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.http.server.reactive.ServerHttpResponseDecorator;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.publisher.Sinks;
import reactor.core.scheduler.Scheduler;
import reactor.core.scheduler.Schedulers;

/** Completes a streaming response, and cancels its source, when the session's watch ends. */
final class WatchedReactiveResponse extends ServerHttpResponseDecorator {
    private final Verifier verifier;
    private final AtomicReference<Session> session = new AtomicReference<>();

    WatchedReactiveResponse(ServerHttpResponse response, Verifier verifier) {
        super(response);
        this.verifier = verifier;
    }

    /** Keeps the first session, which is the one that authenticated the request. */
    void attach(Session accepted) {
        session.compareAndSet(null, accepted);
    }

    @Override
    public Mono<Void> writeWith(Publisher<? extends DataBuffer> body) {
        return this.<DataBuffer>write(body, super::writeWith);
    }

    @Override
    public Mono<Void> writeAndFlushWith(Publisher<? extends Publisher<? extends DataBuffer>> body) {
        return this.<Publisher<? extends DataBuffer>>write(body, super::writeAndFlushWith);
    }

    private <T> Mono<Void> write(Publisher<? extends T> body, Function<Publisher<? extends T>, Mono<Void>> writer) {
        if (session.get() == null || !ResponseRules.isStream(getHeaders().getFirst("Content-Type"))) {
            return writer.apply(body);
        }
        Sinks.One<Reason> ended = Sinks.one();
        // Canceling a source can interrupt its thread, which would make Tomcat abort a write that is in progress.
        var written = new CompletableFuture<Void>();
        Scheduler afterWrite = Schedulers.fromExecutor(written::thenRun);
        Flux<T> watched = Flux.using(
                () -> verifier.watch(session.get(), ended::tryEmitValue),
                watch -> Flux.from(body).<T>handle((item, sink) -> {
                    if (watch.reason().isEmpty()) {
                        sink.next(item);
                    } else {
                        release(item);
                        sink.complete();
                    }
                }).cancelOn(afterWrite).takeUntilOther(ended.asMono()),
                Watch::close);
        return writer.apply(watched).doFinally(signal -> written.complete(null));
    }

    /** Releases the pooled buffers of an event that was encoded but not sent. */
    private static void release(Object item) {
        if (item instanceof DataBuffer buffer) {
            DataBufferUtils.release(buffer);
        } else if (item instanceof Publisher<?> buffers) {
            Flux.from(buffers).subscribe(WatchedReactiveResponse::release);
        }
    }
}

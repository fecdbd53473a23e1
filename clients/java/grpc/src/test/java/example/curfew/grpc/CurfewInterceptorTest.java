package example.curfew.grpc;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.testing.FakeVerifier;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Context;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerCallHandler;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.inprocess.InProcessChannelBuilder;
import io.grpc.inprocess.InProcessServerBuilder;
import io.grpc.stub.ServerCallStreamObserver;
import io.grpc.stub.ServerCalls;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.time.Duration;
import java.util.Scanner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class CurfewInterceptorTest {
    private final FakeVerifier verifier = new FakeVerifier();
    private final String jwt = verifier.login("ada");
    private final BlockingQueue<String> received = new LinkedBlockingQueue<>();
    private final CompletableFuture<Status> status = new CompletableFuture<>();
    private final CountDownLatch canceled = new CountDownLatch(1);
    private final AtomicInteger handled = new AtomicInteger();
    private Server server;
    private ManagedChannel channel;
    private MethodDescriptor<String, String> method;

    @AfterEach
    void noWatchOutlivesItsCall() throws InterruptedException {
        channel.shutdownNow();
        server.shutdownNow().awaitTermination();
        while (verifier.openWatches() > 0) {
            Thread.sleep(10);
        }
    }

    @ParameterizedTest
    @CsvSource({"missing,UNAUTHENTICATED,token_missing", "garbage,UNAUTHENTICATED,token_invalid",
        "twice,UNAUTHENTICATED,token_invalid", "revoked,UNAUTHENTICATED,session_revoked",
        "stale,UNAVAILABLE,verifier_stale"})
    void rejectedCallNeverReachesTheHandler(String problem, Status.Code code, String reason) throws Exception {
        serveUnary(() -> "secret", "shop.Other", "shop");
        cause(problem);
        request(switch (problem) {
            case "missing" -> start();
            case "garbage" -> start("a.b.c");
            case "twice" -> start(jwt, jwt);
            default -> start(jwt);
        });
        expect(code, reason);
        assertEquals(0, handled.get());
    }

    @ParameterizedTest
    @ValueSource(strings = {"shop.Orders", "shop.Orders/Get"})
    void publicCallNeedsNoJwt(String name) throws Exception {
        serveUnary(() -> assertThrows(IllegalStateException.class, CurfewInterceptor::session).getMessage(), name);
        request(start());
        assertTrue(status.get().isOk());
    }

    @Test
    void unaryHandlerCanRevokeItsOwnSession() throws Exception {
        serveUnary(() -> {
            verifier.revoke(jwt);
            return CurfewInterceptor.session().userId();
        });
        request(start(jwt));
        assertTrue(status.get().isOk());
        assertEquals("ada", received.take());
    }

    @Test
    void unaryRequestCannotBeDelayedPastTheRevocation() throws Exception {
        serveUnary(() -> "secret");
        ClientCall<String, String> call = start(jwt);
        while (verifier.openWatches() == 0) {
            Thread.sleep(10);
        }
        verifier.revoke(jwt);
        request(call);
        expect(Status.Code.UNAUTHENTICATED, "session_revoked");
        assertEquals(0, handled.get());
    }

    @ParameterizedTest
    @CsvSource({"revoked,UNAUTHENTICATED,session_revoked", "changed,UNAUTHENTICATED,session_changed",
        "expired,UNAUTHENTICATED,token_expired", "stale,UNAVAILABLE,verifier_stale",
        "closed,UNAVAILABLE,verifier_stale"})
    void idleStreamIsClosedAndItsHandlerCanceled(String problem, Status.Code code, String reason) throws Exception {
        openEchoStream();
        cause(problem);
        expect(code, reason);
        canceled.await();
    }

    @Test
    void clientCancellationReachesTheHandler() throws Exception {
        openEchoStream().cancel("done", null);
        canceled.await();
    }

    @Test
    void busyHandlerIsCanceledAndItsLaterMessagesAreDropped() throws Exception {
        serve(MethodDescriptor.MethodType.SERVER_STREAMING, ServerCalls.asyncServerStreamingCall((request, out) -> {
            while (!Context.current().isCancelled()) {
                out.onNext("early");
                LockSupport.parkNanos(10_000);
            }
            out.onNext("late");
            out.onCompleted();
            canceled.countDown();
        }));
        request(start(jwt));
        received.take();
        verifier.revoke(jwt);
        canceled.await();
        expect(Status.Code.UNAUTHENTICATED, "session_revoked");
        assertFalse(received.contains("late"));
    }

    private ClientCall<String, String> openEchoStream() throws Exception {
        serve(MethodDescriptor.MethodType.BIDI_STREAMING, ServerCalls.asyncBidiStreamingCall(out -> {
            ((ServerCallStreamObserver<String>) out).setOnCancelHandler(canceled::countDown);
            return out;
        }));
        ClientCall<String, String> call = start(jwt);
        call.sendMessage("ping");
        assertEquals("ping", received.take());
        return call;
    }

    private void cause(String problem) {
        switch (problem) {
            case "revoked" -> verifier.revoke(jwt);
            case "changed" -> verifier.change(jwt);
            case "expired" -> verifier.advance(Duration.ofMinutes(5));
            case "closed" -> verifier.close();
            default -> verifier.setStale(problem.equals("stale"));
        }
    }

    private void expect(Status.Code code, String reason) throws Exception {
        assertEquals(code, status.get().getCode());
        assertEquals(reason, status.get().getDescription().split(":")[0]);
    }

    private void serveUnary(Supplier<String> response, String... publicNames) throws IOException {
        serve(MethodDescriptor.MethodType.UNARY, ServerCalls.asyncUnaryCall((request, out) -> {
            handled.incrementAndGet();
            out.onNext(response.get());
            out.onCompleted();
        }), publicNames);
    }

    private void serve(MethodDescriptor.MethodType type, ServerCallHandler<String, String> handler,
            String... publicNames) throws IOException {
        method = MethodDescriptor.newBuilder(new Text(), new Text())
                .setType(type).setFullMethodName("shop.Orders/Get").build();
        String name = InProcessServerBuilder.generateName();
        server = InProcessServerBuilder.forName(name)
                .addService(ServerServiceDefinition.builder("shop.Orders").addMethod(method, handler).build())
                .intercept(new CurfewInterceptor(verifier, publicNames)).build().start();
        channel = InProcessChannelBuilder.forName(name).build();
    }

    private ClientCall<String, String> start(String... tokens) {
        var headers = new Metadata();
        for (String token : tokens) {
            headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "bearer " + token);
        }
        ClientCall<String, String> call = channel.newCall(method, CallOptions.DEFAULT);
        call.start(new ClientCall.Listener<>() {
            @Override
            public void onMessage(String message) {
                received.add(message);
            }

            @Override
            public void onClose(Status result, Metadata trailers) {
                status.complete(result);
            }
        }, headers);
        call.request(Integer.MAX_VALUE);
        return call;
    }

    private static void request(ClientCall<String, String> call) {
        call.sendMessage("request");
        call.halfClose();
    }

    private static final class Text implements MethodDescriptor.Marshaller<String> {
        @Override
        public InputStream stream(String value) {
            return new ByteArrayInputStream(value.getBytes(UTF_8));
        }

        @Override
        public String parse(InputStream stream) {
            return new Scanner(stream, UTF_8).nextLine();
        }
    }
}

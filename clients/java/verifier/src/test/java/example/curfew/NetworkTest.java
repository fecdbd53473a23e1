package example.curfew;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.internal.network.ClusterVerifier;
import example.curfew.internal.time.SystemClock;
import example.curfew.internal.time.TimeSource;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class NetworkTest implements TimeSource {
    private static final Duration TIMEOUT = Duration.ofMinutes(2);

    private final TimeSource clock = new SystemClock();
    private final CompletableFuture<Reason> ended = new CompletableFuture<>();
    private volatile long suspendedMs;
    private volatile long skippedMs;
    private MockNode node;
    private Verifier verifier;
    private String jwt;

    @BeforeEach
    void startNode() throws Exception {
        node = new MockNode(new Issuer("first"));
        jwt = node.issuer.sign(1);
    }

    @AfterEach
    void closeLeavesNoThreadsOrConnections() throws Exception {
        try {
            verifier.close();
            assertEquals(Reason.VERIFIER_STALE, rejection(jwt));
            until(node.connections::isEmpty);
            until(() -> Thread.getAllStackTraces().keySet().stream()
                    .noneMatch(thread -> thread.getName().startsWith("curfew-")));
        } finally {
            node.close();
        }
    }

    @Test
    void stalledBodiesAreAbortedAndRetried() throws Exception {
        node.stallOnce.addAll(
                List.of("/.well-known/jwks.json", "/v1/revocations", "/v1/revocations/stream", "/v1/revocations/ack"));
        connect();
        node.revoke("session", "session_id", Issuer.sessionId(1));
        until(() -> node.acknowledged.get() == 1);
        assertEquals(Set.of(), node.stallOnce);
        until(() -> node.connections.size() == 1);
    }

    @Test
    void silentStreamIsReplaced() throws Exception {
        connect();
        node.silence();
        node.revoke("session", "session_id", Issuer.sessionId(1));
        assertEquals(Reason.SESSION_REVOKED, ended.get());
    }

    @Test
    void malformedEventCausesAReconnect() throws Exception {
        connect();
        int before = node.streamsOpened.get();
        node.send("heartbeat", "{");
        until(() -> node.streamsOpened.get() > before);
        assertNull(rejection(jwt));
    }

    @Test
    void resyncReadsEveryPageOfTheList() throws Exception {
        connect();
        node.list("session", "session_id", Issuer.sessionId(1));
        until(() -> {
            node.send("resync", "{\"position\":\"c.0\"}");
            return ended.isDone();
        });
        assertEquals(Reason.SESSION_REVOKED, rejection(jwt));
    }

    @Test
    void withdrawalInvalidatesCachedJwtsAndTheNextKeyIsFetched() throws Exception {
        connect();
        node.revoke("key", "kid", "first");
        assertEquals(Reason.TOKEN_INVALID, ended.get());
        assertEquals(Reason.TOKEN_INVALID, rejection(jwt));
        node.issuer = new Issuer("second");
        String next = node.issuer.sign(2);
        until(() -> rejection(next) != Reason.VERIFIER_STALE);
        assertNull(rejection(next));
    }

    @Test
    void suspendHiddenByAWallClockStepInvalidatesTheLease() throws Exception {
        connect();
        node.status = 503;
        until(() -> {
            suspendedMs += 5_000;
            return rejection(jwt) == Reason.VERIFIER_STALE;
        });
        node.status = 200;
        until(() -> rejection(jwt) == null);
    }

    @Test
    void watchEndsWithTheLease() throws Exception {
        connect();
        node.close();
        skippedMs = Duration.ofMinutes(11).toMillis();
        assertEquals(Reason.VERIFIER_STALE, ended.get());
    }

    @ParameterizedTest
    @CsvSource({"35, 50, VERIFIER_STALE", "180, 120, TOKEN_EXPIRED"})
    void acceptModeKeepsAWatchUntilItOrTheJwtEnds(long period, long minutes, Reason reason) throws Exception {
        Settings settings = node.settings().stale(StaleMode.acceptUntil(Duration.ofMinutes(period)));
        verifier = new ClusterVerifier(settings.resolve(), this);
        verifier.awaitReady(TIMEOUT);
        Watch watch = verifier.watch(verifier.verify(jwt), ended::complete);
        node.close();
        skippedMs = Duration.ofMinutes(30).toMillis();
        assertEquals(Optional.empty(), watch.reason());
        skippedMs = Duration.ofMinutes(minutes).toMillis();
        assertEquals(reason, ended.get());
    }

    @Test
    void acceptModeIsDeclaredAndEndsWithTheJwtOrThePeriod() throws Exception {
        node.list("session", "session_id", Issuer.sessionId(2));
        Settings settings = node.settings().stale(StaleMode.acceptUntil(Duration.ofHours(3)));
        verifier = new ClusterVerifier(settings.resolve(), this);
        verifier.awaitReady(TIMEOUT);
        assertTrue(node.streamQuery.contains("&stale=accept&accept_seconds=10800&"), node.streamQuery);
        node.close();
        skippedMs = Duration.ofMinutes(30).toMillis();
        assertNull(rejection(jwt));
        assertEquals(Reason.SESSION_REVOKED, rejection(node.issuer.sign(2)));
        skippedMs = Duration.ofHours(2).toMillis();
        assertEquals(Reason.TOKEN_EXPIRED, rejection(jwt));
        skippedMs = Duration.ofHours(4).toMillis();
        assertEquals(Reason.VERIFIER_STALE, rejection(jwt));
    }

    @Test
    void noThreadAcceptsAJwtAfterItsRevocationIsAcknowledged() throws Exception {
        connect();
        ExecutorService pool = Executors.newCachedThreadPool();
        for (int number = 1; number <= 10; number++) {
            int index = number;
            String token = node.issuer.sign(index);
            Session session = verifier.verify(token);
            Callable<Reason> check = () -> {
                try (Watch watch = verifier.watch(session, ended::complete)) {
                    while (node.acknowledged.get() < index && !Thread.interrupted()) {
                        Reason reason = rejection(token);
                        assertTrue(reason == null || reason == Reason.SESSION_REVOKED);
                    }
                    assertTrue(watch.reason().isPresent());
                    return rejection(token);
                }
            };
            List<Future<Reason>> results = Stream.generate(() -> pool.submit(check)).limit(4).toList();
            node.revoke("session", "session_id", Issuer.sessionId(index));
            for (Future<Reason> result : results) {
                assertEquals(Reason.SESSION_REVOKED, result.get());
            }
        }
        pool.shutdown();
    }

    @Test
    void anyConfiguredIssuerIsAcceptedWithoutDiscovery() throws Exception {
        node.stallOnce.add("/.well-known/openid-configuration");
        verifier = Verifier.start(node.settings().issuers("https://old.example", Issuer.URL));
        until(() -> rejection(jwt) == null);
        assertEquals(1, node.stallOnce.size());
    }

    @Test
    void rejectedApiKeyIsReportedAndNeverCausesA401() {
        node.status = 403;
        verifier = Verifier.start(node.settings());
        var error = assertThrows(IllegalStateException.class, () -> verifier.awaitReady(TIMEOUT));
        assertTrue(error.getMessage().contains("revocations:read"), error.getMessage());
        assertEquals(503, rejection(jwt).httpStatus());
    }

    @Override
    public long bootUs() {
        return clock.bootUs();
    }

    @Override
    public long wallMs() {
        return clock.wallMs() + skippedMs;
    }

    @Override
    public OptionalLong uptimeMs() {
        return OptionalLong.of(bootUs() / 1000 + suspendedMs);
    }

    private void connect() throws Exception {
        verifier = new ClusterVerifier(node.settings().resolve(), this);
        verifier.awaitReady(TIMEOUT);
        verifier.watch(verifier.verify(jwt), ended::complete);
    }

    private Reason rejection(String token) {
        try {
            verifier.verify(token);
            return null;
        } catch (RejectedException error) {
            return error.reason();
        }
    }

    static void until(BooleanSupplier condition) throws InterruptedException {
        Instant deadline = Instant.now().plus(TIMEOUT);
        while (!condition.getAsBoolean()) {
            assertTrue(Instant.now().isBefore(deadline), "timed out");
            Thread.sleep(20);
        }
    }
}

package example.curfew.internal.core;

import static org.junit.jupiter.api.Assertions.assertEquals;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.Watch;
import example.curfew.internal.time.Reading;
import example.curfew.internal.time.SystemClock;
import example.curfew.internal.token.VerificationKey;
import example.curfew.testing.FakeVerifier;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class WatchesTest {
    private final FakeVerifier verifier = new FakeVerifier();
    private final List<Reason> reasons = new ArrayList<>();

    @Test
    void eachCauseEndsOnlyItsWatchAndOnlyOnce() throws RejectedException {
        List<String> jwts = Stream.of("ada", "ada", "bob", "eve").map(verifier::login).toList();
        for (String jwt : jwts) {
            verifier.watch(verifier.verify(jwt), reasons::add);
            verifier.watch(verifier.verify(jwt), reasons::add).close();
        }
        verifier.revoke(jwts.get(0));
        verifier.change(jwts.get(1));
        verifier.revokeUser("bob");
        verifier.verify(verifier.login("bob"));
        verifier.advance(Duration.ofMinutes(4));
        assertEquals(1, verifier.openWatches());
        verifier.advance(Duration.ofMinutes(1));
        assertEquals("[SESSION_REVOKED, SESSION_CHANGED, SESSION_REVOKED, TOKEN_EXPIRED]", reasons.toString());
    }

    @Test
    void outageEndsEveryWatchAndRefusesNewOnes() throws RejectedException {
        Session session = verifier.verify(verifier.login("ada"));
        verifier.watch(session, reasons::add);
        verifier.watch(verifier.verify(verifier.login("bob")), reasons::add);
        verifier.setStale(true);
        assertEquals(0, verifier.openWatches());
        verifier.watch(session, reasons::add);
        assertEquals(Collections.nCopies(3, Reason.VERIFIER_STALE), reasons);
        verifier.setStale(false);
        assertEquals(Optional.empty(), verifier.watch(session, reasons::add).reason());
    }

    @Test
    void openWatchReportsALostLeaseWithoutWaitingForTheTimer() throws RejectedException {
        Session session = verifier.verify(verifier.login("ada"));
        var core = new Core(List.of("issuer"), "test", Duration.ZERO, new SystemClock(), 1, 3600);
        core.keys().finishFetch(core.keys().beginFetch(), Map.of("test", new VerificationKey("EdDSA", null)), false);
        Reading now = core.clock().read();
        core.renew(new Lease(now.bootUs(), Long.MAX_VALUE, now, 0), now);
        var watches = new Watches(core, Runnable::run);
        Watch open = watches.add(session, reasons::add);
        Watch closed = watches.add(session, reasons::add);
        closed.close();
        assertEquals(Optional.empty(), open.reason());
        core.dropLease();
        assertEquals(Optional.of(Reason.VERIFIER_STALE), open.reason());
        assertEquals(Optional.empty(), closed.reason());
        assertEquals(List.of(Reason.VERIFIER_STALE), reasons);
    }

    @Test
    void revocationBeforeTheWatchIsNotMissed() throws RejectedException {
        Session session = verifier.verify(verifier.login("ada"));
        verifier.revokeUser("ada");
        assertEquals(Optional.of(Reason.SESSION_REVOKED), verifier.watch(session, reasons::add).reason());
    }

    @Test
    void closeEndsAllWatchesDespiteAFailingCallback() throws RejectedException {
        Session session = verifier.verify(verifier.login("ada"));
        verifier.watch(session, reason -> {
            throw new IllegalStateException("expected by the test");
        });
        verifier.watch(session, reasons::add);
        verifier.close();
        verifier.watch(session, reasons::add);
        assertEquals(List.of(Reason.VERIFIER_STALE, Reason.VERIFIER_STALE), reasons);
    }

    @Test
    void watchBeyondTheCapacityEndsImmediately() throws RejectedException {
        Session session = verifier.verify(verifier.login("ada"));
        for (int i = 0; i <= Watches.CAPACITY; i++) {
            verifier.watch(session, reasons::add);
        }
        assertEquals(List.of(Reason.VERIFIER_STALE), reasons);
    }
}

package example.curfew.internal.core;

import static org.junit.jupiter.api.Assertions.assertEquals;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.testing.FakeVerifier;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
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
        verifier.setStale(true);
        verifier.advance(Duration.ofMinutes(4));
        assertEquals(1, verifier.openWatches());
        verifier.advance(Duration.ofMinutes(1));
        assertEquals("[SESSION_REVOKED, SESSION_CHANGED, SESSION_REVOKED, TOKEN_EXPIRED]", reasons.toString());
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

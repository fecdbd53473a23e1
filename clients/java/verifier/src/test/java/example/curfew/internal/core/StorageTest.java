package example.curfew.internal.core;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.Fuzzer;
import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.Reading;
import example.curfew.internal.time.SystemClock;
import example.curfew.internal.token.VerificationKey;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class StorageTest {
    @Test
    void mergedUserRevocationsCoverExactlyWhatTheOriginalsCover() {
        var random = new Fuzzer();
        for (int round = 0; round < 5_000; round++) {
            var store = new RevocationStore(1);
            var session = new Session(Map.of("kid", "k"), Map.of("sub", "ada", "sid", "a", "rev", random.nextLong(8)));
            boolean covered = false;
            for (int i = 0; i < 5; i++) {
                String except = random.pick(Arrays.asList("a", "a", "b", null));
                var revocation = new Revocation(Revocation.Scope.USER, "ada", random.nextLong(8), except, 1);
                assertTrue(store.add(revocation, new Reading(0, 0, 0)));
                covered |= revocation.covers(session);
                assertEquals(covered, store.find(session) != null);
            }
        }
    }

    @Test
    void fullStoreAcceptsRevocationsOnlyAfterOldOnesExpire() {
        var core = new Core(List.of(), "shop", Duration.ZERO, new SystemClock(), 1);
        var first = List.of(new Revocation(Revocation.Scope.SESSION, "a", 0, null, 1_000));
        var second = List.of(new Revocation(Revocation.Scope.SESSION, "b", 0, null, 1_000));
        assertTrue(core.store(first, new Reading(0, 0, 0)));
        assertFalse(core.store(second, new Reading(1_000_000, 0, 0)));
        assertTrue(core.store(second, new Reading(1_001_000, 0, 0)));
    }

    @Test
    void cacheEvictsTheOldestJwt() {
        var cache = new SignatureCache();
        for (int i = 0; i <= SignatureCache.CAPACITY; i++) {
            cache.put("jwt-" + i, new SignatureCache.Entry(null, null));
        }
        assertNull(cache.get("jwt-0"));
        assertNotNull(cache.get("jwt-1"));
    }

    @Test
    void staleOrSupersededKeysLeaveTheFetchPending() {
        var keys = new KeyRing();
        var key = new VerificationKey("ES256", null);
        var now = new Reading(0, 0, 0);
        long superseded = keys.beginFetch();
        assertThrows(RejectedException.class, () -> keys.require("b", now));
        keys.finishFetch(superseded, Map.of("b", key), false);
        keys.finishFetch(keys.beginFetch(), Map.of("a", key), true);
        keys.finishFetch(keys.beginFetch(), Map.of("b", key), true);
        assertNotNull(keys.get("a"));
        assertThrows(RejectedException.class, () -> keys.require("b", now));
        keys.finishFetch(keys.beginFetch(), Map.of("a", key), false);
        assertThrows(MalformedException.class, () -> keys.require("b", now));
    }
}

package example.curfew.internal.core;

import example.curfew.Reason;
import example.curfew.Session;
import example.curfew.internal.time.Reading;
import example.curfew.internal.token.Claims;
import java.util.Collections;
import java.util.Iterator;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;

/** Retains revocations while their JWTs can be valid. It has one writer and any number of lock-free readers. */
final class RevocationStore {
    private record Key(Revocation.Scope scope, String target) {}

    /** The highest revocation of a target. Earlier ones cover its exempt session if that began below the floor. */
    private record Entry(Revocation highest, long floor, long untilUs) {
        Entry merge(Entry other) {
            Entry high = other.highest.below() > highest.below() ? other : this;
            Entry low = high == this ? other : this;
            boolean sameException = Objects.equals(highest.except(), other.highest.except());
            long lowFloor = sameException ? low.floor : low.highest.below();
            return new Entry(high.highest, Math.max(high.floor, lowFloor), Math.max(untilUs, other.untilUs));
        }
    }

    private final Map<Key, Entry> entries = new ConcurrentHashMap<>();
    private final int capacity;
    private Iterator<Key> sweepCursor = Collections.emptyIterator();

    RevocationStore(int capacity) {
        this.capacity = capacity;
    }

    int size() {
        return entries.size();
    }

    /** Returns false if the store is full. */
    boolean add(Revocation revocation, Reading now) {
        var key = new Key(revocation.scope(), revocation.target());
        if (size() >= capacity && !entries.containsKey(key)) {
            return false;
        }
        long retentionUs = revocation.retentionMs() * 1000;
        long untilUs = now.bootUs() + retentionUs + Reading.drift(retentionUs);
        entries.merge(key, new Entry(revocation, 0, untilUs), Entry::merge);
        return true;
    }

    boolean isWithdrawn(String keyId) {
        return entries.containsKey(new Key(Revocation.Scope.KEY, keyId));
    }

    /** Returns why the session's JWT is revoked, or null. */
    Reason find(Session session) {
        for (Revocation.Scope scope : Revocation.Scope.VALUES) {
            Entry entry = entries.get(new Key(scope, scope.targetOf(session)));
            if (entry != null && (entry.highest.covers(session) || Claims.integer(session, "rev") < entry.floor)) {
                return scope.reason();
            }
        }
        return null;
    }

    /** Examines the next entries. A withdrawn key stays while it is published, because it can sign any expiration. */
    void sweep(long expiredUs, Predicate<String> isPublished, int count) {
        if (!sweepCursor.hasNext() || count >= size()) {
            sweepCursor = entries.keySet().iterator();
        }
        for (int i = 0; i < count && sweepCursor.hasNext(); i++) {
            entries.computeIfPresent(sweepCursor.next(), (key, entry) -> {
                boolean published = key.scope == Revocation.Scope.KEY && isPublished.test(key.target);
                return published || entry.untilUs > expiredUs ? entry : null;
            });
        }
    }
}

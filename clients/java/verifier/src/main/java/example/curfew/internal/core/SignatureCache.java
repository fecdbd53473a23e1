package example.curfew.internal.core;

import example.curfew.Session;
import example.curfew.internal.token.VerificationKey;
import java.util.ArrayDeque;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;

/** Remembers verified signatures. It evicts the oldest JWT, which is usually also the first to expire. */
final class SignatureCache {
    static final int CAPACITY = 20_000;

    record Entry(Session session, VerificationKey key) {}

    private final Map<String, Entry> entries = new ConcurrentHashMap<>();
    private final Queue<String> insertionOrder = new ArrayDeque<>();

    Entry get(String jwt) {
        return entries.get(jwt);
    }

    synchronized void put(String jwt, Entry entry) {
        if (entries.put(jwt, entry) == null) {
            insertionOrder.add(jwt);
        }
        if (insertionOrder.size() > CAPACITY) {
            entries.remove(insertionOrder.remove());
        }
    }
}

package example.curfew.internal.core;

import example.curfew.Reason;
import example.curfew.Session;
import example.curfew.Watch;
import java.time.Instant;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;

/** Ends watches when their JWTs stop being accepted. Callbacks are dispatched outside the lock. */
public final class Watches {
    static final int CAPACITY = 200_000;
    private static final System.Logger LOG = System.getLogger(Watches.class.getName());

    private final Core core;
    private final Executor callbacks;
    private final AtomicLong nextId = new AtomicLong();
    private final SortedSet<Entry> byExpiry = new TreeSet<>(
            Comparator.<Entry, Instant>comparing(entry -> entry.expiresAt).thenComparingLong(entry -> entry.id));
    /** Indexes each watch under both its session ID and its user ID. */
    private final Map<String, Set<Entry>> byTarget = new HashMap<>();

    public Watches(Core core, Executor callbacks) {
        this.core = core;
        this.callbacks = callbacks;
    }

    public Watch add(Session session, Consumer<Reason> onEnd) {
        var entry = new Entry(session, Objects.requireNonNull(onEnd));
        // Register before rechecking, so that a concurrent revocation is seen by one side or the other.
        Reason reason = register(entry) ? core.recheck(session) : Reason.VERIFIER_STALE;
        if (reason != null) {
            entry.end(reason);
        }
        return entry;
    }

    /** Call this after storing the revocation and before acknowledging it. */
    public void apply(Revocation revocation) {
        coveredBy(revocation).forEach(entry -> entry.end(revocation.scope().reason()));
    }

    /** Ends the watches whose JWT has expired, or all of them if the verifier is stale. */
    public void endExpired() {
        for (Entry entry = earliest(); entry != null; entry = earliest()) {
            Reason reason = core.recheck(entry.session);
            if (reason == null) {
                return;
            }
            entry.end(reason);
        }
    }

    public void endAll(Reason reason) {
        for (Entry entry = earliest(); entry != null; entry = earliest()) {
            entry.end(reason);
        }
    }

    public synchronized int size() {
        return byExpiry.size();
    }

    private synchronized Entry earliest() {
        return byExpiry.isEmpty() ? null : byExpiry.getFirst();
    }

    private synchronized List<Entry> coveredBy(Revocation revocation) {
        Set<Entry> candidates = switch (revocation.scope()) {
            case KEY, APPLICATION, ALL -> byExpiry;
            case SESSION, CHANGE, USER -> byTarget.getOrDefault(revocation.target(), Set.of());
        };
        return candidates.stream().filter(entry -> revocation.covers(entry.session)).toList();
    }

    /** Returns false if the new watch exceeds the capacity. */
    private synchronized boolean register(Entry entry) {
        byExpiry.add(entry);
        entry.targets().forEach(target -> byTarget.computeIfAbsent(target, _ -> new HashSet<>()).add(entry));
        return byExpiry.size() <= CAPACITY;
    }

    private synchronized boolean remove(Entry entry, Reason reason) {
        if (!byExpiry.remove(entry)) {
            return false;
        }
        entry.reason = reason;
        for (String target : entry.targets()) {
            byTarget.computeIfPresent(target, (_, set) -> set.remove(entry) && set.isEmpty() ? null : set);
        }
        return true;
    }

    private final class Entry implements Watch {
        private final long id = nextId.incrementAndGet();
        private final Session session;
        private final Instant expiresAt;
        private final Consumer<Reason> onEnd;
        private volatile Reason reason;

        Entry(Session session, Consumer<Reason> onEnd) {
            this.session = session;
            this.expiresAt = session.expiresAt();
            this.onEnd = onEnd;
        }

        @Override
        public Optional<Reason> reason() {
            // After a pause, the stream's thread can run before the timer does.
            if (reason == null && !core.isFresh()) {
                end(Reason.VERIFIER_STALE);
            }
            return Optional.ofNullable(reason);
        }

        @Override
        public void close() {
            remove(this, null);
        }

        List<String> targets() {
            return List.of(session.sessionId(), session.userId());
        }

        void end(Reason cause) {
            if (remove(this, cause)) {
                callbacks.execute(this::invokeCallback);
            }
        }

        private void invokeCallback() {
            try {
                onEnd.accept(reason);
            } catch (RuntimeException error) {
                LOG.log(System.Logger.Level.ERROR, "a watch callback failed", error);
            }
        }
    }
}

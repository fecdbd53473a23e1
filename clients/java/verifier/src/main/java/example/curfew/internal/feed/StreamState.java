package example.curfew.internal.feed;

import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.Reading;

/** What has been received and acknowledged on one stream since its {@code hello} event. */
public final class StreamState {
    /** Timers are derived from the heartbeat interval, so it needs an upper limit. */
    private static final long HEARTBEAT_MAX_MS = 20_000;

    /** The fields of an acknowledgment request, and the number of {@code confirm} events that preceded it. */
    public record Acknowledgment(String subscriber, long index, long heldMs, long confirms) {}

    private final String subscriber;
    private final String boot;
    private final long heartbeatMs;
    private long reached;
    private long reachedUs;
    private long applied;
    private long confirmsReceived;
    private long confirmsAnswered;
    private long acknowledged;

    StreamState(JsonObject hello, Reading now) throws MalformedException {
        subscriber = hello.string("subscriber");
        boot = hello.string("boot");
        heartbeatMs = Math.min(hello.integer("heartbeat_ms"), HEARTBEAT_MAX_MS);
        reachedUs = now.bootUs();
    }

    public long heartbeatMs() {
        return heartbeatMs;
    }

    public boolean hasUnacknowledged() {
        return applied > acknowledged;
    }

    public boolean isConfirmationWaiting() {
        return confirmsReceived > confirmsAnswered;
    }

    public Acknowledgment acknowledgment(Reading now) {
        return new Acknowledgment(subscriber, reached, (now.bootUs() - reachedUs) / 1000, confirmsReceived);
    }

    public void markAcknowledged(Acknowledgment sent) {
        acknowledged = sent.index;
        confirmsAnswered = sent.confirms;
    }

    String boot() {
        return boot;
    }

    void markReached(long index, Reading now) {
        if (index > reached) {
            reached = index;
            reachedUs = now.bootUs();
        }
    }

    void markApplied(long index, Reading now) {
        markReached(index, now);
        applied = Math.max(applied, index);
    }

    void markAwaited(long index, Reading now) {
        markApplied(index, now);
        confirmsReceived++;
    }
}

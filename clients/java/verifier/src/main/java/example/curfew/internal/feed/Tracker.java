package example.curfew.internal.feed;

import static java.nio.charset.StandardCharsets.UTF_8;

import example.curfew.Reason;
import example.curfew.internal.core.Core;
import example.curfew.internal.core.Revocation;
import example.curfew.internal.core.Watches;
import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.Reading;
import java.util.ArrayList;
import java.util.List;

/**
 * Applies feed messages to the core in the order that the protocol requires. It performs no I/O and belongs to one
 * thread. While the revocation list is incomplete, it stores revocations but neither renews nor acknowledges.
 */
public final class Tracker {
    private static final long LIST_COMPLETE = -1;

    private final Core core;
    private final Watches watches;
    private final Anchors anchors = new Anchors();
    private EventParser parser = new EventParser();
    private StreamState stream;
    private String cluster;
    private Position position;
    /** The log index that the list must reach. */
    private long requiredIndex;
    private boolean betweenPages;
    private boolean afterResync;
    private boolean full;
    private long renewedUs;

    public Tracker(Core core, Watches watches) {
        this.core = core;
        this.watches = watches;
    }

    public boolean needsList() {
        return requiredIndex != LIST_COMPLETE;
    }

    public boolean isFull() {
        return full;
    }

    /** Returns where to resume, or null while the list is incomplete. */
    public Position position() {
        return needsList() ? null : position;
    }

    /** Returns the open stream, or null while nothing may be acknowledged. */
    public StreamState stream() {
        return needsList() ? null : stream;
    }

    /** Returns when an event last provided a valid lease. */
    public long renewedUs() {
        return renewedUs;
    }

    public boolean needsAnchor(Reading now) {
        return stream != null && anchors.needsRefresh(stream.boot(), now);
    }

    /** Call this before sending a request with this nonce. */
    public void expect(String nonce) {
        anchors.expect(nonce, core.clock().read());
    }

    public void resetStream() {
        parser = new EventParser();
        stream = null;
        if (needsList()) {
            position = null;
        }
    }

    /** Discards the position, so that the list is fetched again up to at least this index. */
    public void requireList(long index) {
        position = null;
        betweenPages = false;
        requiredIndex = Math.max(requiredIndex, index);
    }

    /** Applies stream bytes and returns the names of the completed events. After an exception, close the stream. */
    public List<String> onStream(byte[] bytes) throws MalformedException {
        var names = new ArrayList<String>();
        for (byte next : bytes) {
            EventParser.Event event = parser.accept(next);
            if (event != null) {
                onEvent(event, core.clock().read());
                names.add(event.name());
            }
        }
        return names;
    }

    /** Applies a list page and returns the next cursor, or null. After an exception, restart from the first page. */
    public String onListPage(byte[] body) throws MalformedException {
        boolean clusterIsFixed = betweenPages || stream != null;
        betweenPages = false;
        JsonObject page = Messages.parse(body);
        Freshness freshness = Freshness.parse(page);
        Position end = Position.parse(page.string("position"));
        List<Revocation> revocations = Messages.revocations(page);
        String cursor = page.stringOrNull("next_cursor");
        Reading now = core.clock().read();
        MalformedException.unless(anchors.redeem(page.stringOrNull("nonce"), freshness, now),
                "the revocation list does not echo its nonce, so it may come from a cache");
        MalformedException.unless(!clusterIsFixed || end.cluster().equals(cluster), "the list is from another cluster");
        enterCluster(end.cluster());
        MalformedException.unless(store(revocations, now), "the revocation list exceeds the verifier's capacity");
        observeTime(freshness, now);
        betweenPages = cursor != null;
        if (cursor == null) {
            MalformedException.unless(end.index() >= requiredIndex, "the revocation list is behind the stream");
            requiredIndex = LIST_COMPLETE;
            full = false;
            if (position == null || position.index() < end.index()) {
                position = end;
            }
        }
        return cursor;
    }

    public void onAckResponse(byte[] body) throws MalformedException {
        JsonObject response = Messages.parse(body);
        MalformedException.unless(
                anchors.redeem(response.stringOrNull("nonce"), Freshness.parse(response), core.clock().read()),
                "the acknowledgment response does not echo its nonce");
    }

    private void onEvent(EventParser.Event event, Reading now) throws MalformedException {
        boolean isHello = event.name().equals("hello");
        MalformedException.unless(isHello == (stream == null), "the stream must begin with exactly one hello event");
        byte[] data = event.data().getBytes(UTF_8);
        String streamCluster = isHello ? Messages.parse(data).string("cluster") : cluster;
        Position id = event.id() == null ? null : positionIn(streamCluster, event.id());
        switch (event.name()) {
            case "hello" -> onHello(Messages.parse(data), id != null, now);
            case "heartbeat" -> onHeartbeat(Freshness.parse(Messages.parse(data)), now);
            case "revocation" -> onRevocation(Messages.parse(data), now);
            case "confirm" -> stream.markAwaited(Messages.parse(data).integer("index"), now);
            case "resync" -> onResync(positionIn(cluster, Messages.parse(data).string("position")));
            case "keys" -> core.keys().requestFetch();
            default -> {
                // Later releases may add events.
            }
        }
        if (id != null) {
            position = id;
        }
    }

    private void onHello(JsonObject hello, boolean hasPosition, Reading now) throws MalformedException {
        Freshness freshness = Freshness.parse(hello);
        String nonce = hello.stringOrNull("nonce");
        stream = new StreamState(hello, now);
        enterCluster(hello.string("cluster"));
        anchors.redeem(nonce, freshness, now);
        // Without a position, a resync follows, and the revocations up to this index have not arrived.
        if (hasPosition) {
            stream.markApplied(freshness.index(), now);
        }
        renew(freshness, now);
    }

    private void onHeartbeat(Freshness freshness, Reading now) {
        stream.markReached(freshness.index(), now);
        renew(freshness, now);
    }

    private void onRevocation(JsonObject message, Reading now) throws MalformedException {
        long index = message.integer("index");
        if (store(Messages.revocations(message), now)) {
            stream.markApplied(index, now);
        } else {
            requireList(index);
        }
    }

    private void onResync(Position target) {
        afterResync = true;
        anchors.discardNonces();
        requireList(target.index());
    }

    private void renew(Freshness freshness, Reading now) {
        observeTime(freshness, now);
        if (!needsList()) {
            anchors.leaseFrom(freshness, now).ifPresent(lease -> {
                core.renew(lease, now);
                if (lease.isValid(now)) {
                    renewedUs = now.bootUs();
                }
            });
        }
    }

    private void observeTime(Freshness freshness, Reading now) {
        core.observeTime(freshness.clusterMs(), now, afterResync);
        afterResync = false;
    }

    private boolean store(List<Revocation> revocations, Reading now) {
        boolean stored = core.store(revocations, now);
        full |= !stored;
        revocations.forEach(watches::apply);
        return stored;
    }

    private void enterCluster(String id) {
        if (cluster != null && !cluster.equals(id)) {
            core.reset();
            // A restore may have kept the sessions, so clients should reconnect instead of logging out.
            watches.endAll(Reason.VERIFIER_STALE);
            position = null;
            requiredIndex = 0;
            betweenPages = false;
            full = false;
        }
        cluster = id;
    }

    private static Position positionIn(String cluster, String text) throws MalformedException {
        Position parsed = Position.parse(text);
        MalformedException.unless(parsed.cluster().equals(cluster), "an event is from another cluster");
        return parsed;
    }
}

package example.curfew.internal.feed;

import example.curfew.internal.json.MalformedException;
import example.curfew.internal.json.Utf8;
import java.io.ByteArrayOutputStream;
import java.util.ArrayList;
import java.util.List;

/** Parses Server-Sent Events incrementally. The input can be split at any byte. */
public final class EventParser {
    private static final int EVENT_MAX_BYTES = 1 << 20;

    /** A complete event. Its ID may be null. */
    public record Event(String name, String data, String id) {}

    private final ByteArrayOutputStream line = new ByteArrayOutputStream();
    private final List<String> data = new ArrayList<>();
    private String name = "";
    private String id;
    private int eventBytes;
    private boolean afterCarriageReturn;
    private boolean firstLine = true;

    /** Returns the event that this byte completes, or null. */
    public Event accept(byte next) throws MalformedException {
        boolean completesCrLf = afterCarriageReturn && next == '\n';
        afterCarriageReturn = next == '\r';
        if (next == '\r' || next == '\n') {
            return completesCrLf ? null : finishLine();
        }
        MalformedException.unless(++eventBytes <= EVENT_MAX_BYTES, "an event is larger than 1 MiB");
        line.write(next);
        return null;
    }

    private Event finishLine() throws MalformedException {
        String text = Utf8.decode(line.toByteArray());
        line.reset();
        if (firstLine && text.startsWith("\uFEFF")) {
            text = text.substring(1);
        }
        firstLine = false;
        if (text.isEmpty()) {
            return finishEvent();
        }
        String[] parts = text.split(":", 2);
        String value = parts.length == 1 ? "" : parts[1].substring(parts[1].startsWith(" ") ? 1 : 0);
        if (parts[0].equals("event")) {
            name = value;
        } else if (parts[0].equals("data")) {
            data.add(value);
        } else if (parts[0].equals("id") && value.indexOf(0) < 0) {
            id = value;
        }
        return null;
    }

    private Event finishEvent() {
        Event event = data.isEmpty() ? null : new Event(name, String.join("\n", data), id);
        data.clear();
        name = "";
        id = null;
        eventBytes = 0;
        return event;
    }
}

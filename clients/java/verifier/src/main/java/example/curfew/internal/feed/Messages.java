package example.curfew.internal.feed;

import example.curfew.internal.core.Revocation;
import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.JsonParser;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.token.Claims;
import java.util.ArrayList;
import java.util.List;

/** Parses feed messages. Unknown fields are ignored, but one invalid field invalidates the entire message. */
public final class Messages {
    private static final int DEPTH_MAX = 16;

    private Messages() {}

    public static JsonObject parse(byte[] body) throws MalformedException {
        return JsonParser.parse(body, DEPTH_MAX);
    }

    static List<Revocation> revocations(JsonObject message) throws MalformedException {
        var revocations = new ArrayList<Revocation>();
        for (Object item : message.array("revocations")) {
            revocations.add(revocation(JsonObject.of(item)));
        }
        return revocations;
    }

    private static Revocation revocation(JsonObject item) throws MalformedException {
        checkTypes(item);
        long retentionMs = item.timestampMs("until") - item.timestampMs("at");
        MalformedException.unless(retentionMs >= 0, "a revocation expires before it begins");
        return switch (item.string("scope")) {
            case "key" -> new Revocation(Revocation.Scope.KEY, item.string("kid"), 0, null, retentionMs);
            case "all" -> new Revocation(Revocation.Scope.ALL, "", item.integer("rev_below"), null, retentionMs);
            case "session" -> new Revocation(Revocation.Scope.SESSION, sessionId(item), 0, null, retentionMs);
            case "change" -> new Revocation(
                    Revocation.Scope.CHANGE, sessionId(item), item.integer("index"), null, retentionMs);
            case "user" -> new Revocation(
                    Revocation.Scope.USER, item.string("user_id"), item.integer("rev_below"), exceptId(item),
                    retentionMs);
            case "application" -> new Revocation(
                    Revocation.Scope.APPLICATION, item.string("application"), item.integer("rev_below"), null,
                    retentionMs);
            default -> throw new MalformedException("a revocation has an unknown scope");
        };
    }

    /** The protocol requires these types even if the scope does not use the field. */
    private static void checkTypes(JsonObject item) throws MalformedException {
        for (String name : List.of("session_id", "user_id", "application", "except_session_id", "kid", "reason")) {
            item.stringOrNull(name);
        }
        for (String name : List.of("index", "rev_below")) {
            if (item.get(name) != null) {
                item.integer(name);
            }
        }
    }

    private static String sessionId(JsonObject item) throws MalformedException {
        return item.matching("session_id", Claims.SESSION_ID);
    }

    private static String exceptId(JsonObject item) throws MalformedException {
        return item.get("except_session_id") == null ? null : item.matching("except_session_id", Claims.SESSION_ID);
    }
}

package example.curfew.internal.feed;

import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.MalformedException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A position in a cluster's log, such as {@code 7f3ac210.4711}. */
public record Position(String cluster, long index) {
    private static final int MAX_LENGTH = 128;
    private static final Pattern FORMAT = Pattern.compile("([!-~]+)\\.(0|[1-9]\\d{0,15})");

    public static Position parse(String text) throws MalformedException {
        Matcher parts = FORMAT.matcher(text);
        MalformedException.unless(text.length() <= MAX_LENGTH && parts.matches()
                && JsonObject.isInteger(Long.valueOf(parts.group(2))), "a position is invalid");
        return new Position(parts.group(1), Long.parseLong(parts.group(2)));
    }

    @Override
    public String toString() {
        return cluster + "." + index;
    }
}

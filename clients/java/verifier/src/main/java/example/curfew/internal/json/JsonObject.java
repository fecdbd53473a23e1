package example.curfew.internal.json;

import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.time.format.DateTimeParseException;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;

/** A parsed object whose fields are checked against the protocol's value formats as they are read. */
public record JsonObject(Map<String, Object> fields) {
    private static final long INTEGER_MAX = 1L << 53;
    private static final Pattern TIMESTAMP =
            Pattern.compile("(\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d(?:\\.\\d{1,9})?)Z");

    @SuppressWarnings("unchecked") // The parser creates only maps with string keys.
    public static JsonObject of(Object value) throws MalformedException {
        MalformedException.unless(value instanceof Map, "expected a JSON object");
        return new JsonObject((Map<String, Object>) value);
    }

    public static boolean isInteger(Object value) {
        return value instanceof Long number && number >= 0 && number <= INTEGER_MAX;
    }

    /** Returns whether the field is present, even if its value is null. */
    public boolean has(String name) {
        return fields.containsKey(name);
    }

    public Object get(String name) {
        return fields.get(name);
    }

    public String string(String name) throws MalformedException {
        return typed(name, String.class);
    }

    public String stringOrNull(String name) throws MalformedException {
        return get(name) == null ? null : string(name);
    }

    public String matching(String name, Pattern format) throws MalformedException {
        String value = string(name);
        if (!format.matcher(value).matches()) {
            throw invalid(name);
        }
        return value;
    }

    public boolean bool(String name) throws MalformedException {
        return typed(name, Boolean.class);
    }

    public List<?> array(String name) throws MalformedException {
        return typed(name, List.class);
    }

    public long integer(String name) throws MalformedException {
        if (!isInteger(get(name))) {
            throw invalid(name);
        }
        return (Long) get(name);
    }

    public long timestampMs(String name) throws MalformedException {
        String text = matching(name, TIMESTAMP);
        try {
            // Unlike Instant.parse, this rejects leap seconds and 24:00.
            var time = LocalDateTime.parse(text.substring(0, text.length() - 1));
            if (time.getYear() < 1970) {
                throw invalid(name);
            }
            return time.toInstant(ZoneOffset.UTC).toEpochMilli();
        } catch (DateTimeParseException error) {
            throw invalid(name);
        }
    }

    private <T> T typed(String name, Class<T> type) throws MalformedException {
        if (!type.isInstance(get(name))) {
            throw invalid(name);
        }
        return type.cast(get(name));
    }

    private static MalformedException invalid(String name) {
        return new MalformedException("the field " + name + " is missing or invalid");
    }
}

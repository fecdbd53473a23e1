package example.curfew.internal.json;

import java.util.Collection;
import java.util.HexFormat;
import java.util.Map;
import java.util.stream.Collectors;

/** Serializes maps, collections, strings, numbers, booleans, and null. */
public final class JsonWriter {
    private JsonWriter() {}

    public static String write(Object value) {
        if (value instanceof Map<?, ?> fields) {
            return fields.entrySet().stream()
                    .map(field -> quote(field.getKey().toString()) + ":" + write(field.getValue()))
                    .collect(Collectors.joining(",", "{", "}"));
        } else if (value instanceof Collection<?> items) {
            return items.stream().map(JsonWriter::write).collect(Collectors.joining(",", "[", "]"));
        } else if (value instanceof String text) {
            return quote(text);
        } else if (value == null || value instanceof Number || value instanceof Boolean) {
            return String.valueOf(value);
        }
        throw new IllegalArgumentException(value.getClass().getName() + " is not a JSON type");
    }

    private static String quote(String text) {
        var result = new StringBuilder("\"");
        for (char character : text.toCharArray()) {
            if (character < ' ' || character == '"' || character == '\\') {
                result.append("\\u").append(HexFormat.of().toHexDigits(character));
            } else {
                result.append(character);
            }
        }
        return result.append('"').toString();
    }
}

package example.curfew.internal.json;

import java.math.BigInteger;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Parses JSON into immutable values, and rejects any input that two parsers could interpret differently. */
public final class JsonParser {
    private static final Pattern NUMBER = Pattern.compile("-?(?:0|[1-9]\\d*+)(\\.\\d++)?([eE][+-]?\\d++)?");

    private final String text;
    private int offset;

    private JsonParser(String text) {
        this.text = text;
    }

    public static JsonObject parse(byte[] bytes, int depthMax) throws MalformedException {
        var parser = new JsonParser(Utf8.decode(bytes));
        Object value = parser.readValue(depthMax);
        parser.skipWhitespace();
        require(parser.offset == parser.text.length());
        return JsonObject.of(value);
    }

    private Object readValue(int depthLeft) throws MalformedException {
        if (consume("\"")) {
            return readString();
        } else if (consume("{")) {
            return readObject(depthLeft);
        } else if (consume("[")) {
            return readArray(depthLeft);
        } else if (consume("true")) {
            return true;
        } else if (consume("false")) {
            return false;
        }
        return consume("null") ? null : readNumber();
    }

    private Map<String, Object> readObject(int depthLeft) throws MalformedException {
        require(depthLeft > 0);
        var fields = new LinkedHashMap<String, Object>();
        if (!consume("}")) {
            do {
                require(consume("\""));
                String name = readString();
                require(!fields.containsKey(name) && consume(":"));
                fields.put(name, readValue(depthLeft - 1));
            } while (consume(","));
            require(consume("}"));
        }
        return Collections.unmodifiableMap(fields);
    }

    private List<Object> readArray(int depthLeft) throws MalformedException {
        require(depthLeft > 0);
        var items = new ArrayList<Object>();
        if (!consume("]")) {
            do {
                items.add(readValue(depthLeft - 1));
            } while (consume(","));
            require(consume("]"));
        }
        return Collections.unmodifiableList(items);
    }

    private String readString() throws MalformedException {
        var result = new StringBuilder();
        boolean needsLowSurrogate = false;
        for (char raw = next(); raw != '"'; raw = next()) {
            require(raw >= ' ');
            char decoded = raw == '\\' ? readEscape() : raw;
            require(Character.isLowSurrogate(decoded) == needsLowSurrogate);
            needsLowSurrogate = Character.isHighSurrogate(decoded);
            result.append(decoded);
        }
        require(!needsLowSurrogate);
        return result.toString();
    }

    private char readEscape() throws MalformedException {
        char kind = next();
        if (kind != 'u') {
            int index = "\"\\/bfnrt".indexOf(kind);
            require(index >= 0);
            return "\"\\/\b\f\n\r\t".charAt(index);
        }
        int code = 0;
        for (int i = 0; i < 4; i++) {
            char digit = next();
            require(HexFormat.isHexDigit(digit));
            code = code * 16 + HexFormat.fromHexDigit(digit);
        }
        return (char) code;
    }

    private Object readNumber() throws MalformedException {
        Matcher number = NUMBER.matcher(text).region(offset, text.length());
        require(number.lookingAt());
        offset = number.end();
        String literal = number.group();
        double approximate = Double.parseDouble(literal);
        require(Double.isFinite(approximate));
        if (number.group(1) != null || number.group(2) != null || literal.equals("-0")) {
            return approximate;
        }
        var exact = new BigInteger(literal);
        return exact.bitLength() < Long.SIZE ? Long.valueOf(exact.longValue()) : exact;
    }

    private char next() throws MalformedException {
        require(offset < text.length());
        return text.charAt(offset++);
    }

    private boolean consume(String token) {
        skipWhitespace();
        boolean found = text.startsWith(token, offset);
        if (found) {
            offset += token.length();
        }
        return found;
    }

    private void skipWhitespace() {
        while (offset < text.length() && " \t\r\n".indexOf(text.charAt(offset)) >= 0) {
            offset++;
        }
    }

    private static void require(boolean condition) throws MalformedException {
        MalformedException.unless(condition, "invalid, ambiguous, or too deeply nested JSON");
    }
}

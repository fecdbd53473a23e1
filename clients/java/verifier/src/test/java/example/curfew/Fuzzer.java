package example.curfew;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Generates test input from the seed in CURFEW_TEST_SEED. */
public final class Fuzzer extends Random {
    private static final List<String> FRAGMENTS = List.of("null", "[]", "{}", "\"\"", "-0", "0", "1.5", "1e999", "true",
            "9007199254740992", "99999999999999999999", "\\ud800", "\\", "\"", ",", ":", ".", "\r", "\n", "\uFEFF");
    private static final Pattern FIELD_VALUE = Pattern.compile("(?<=\":)(\"[^\"]*\"|\\w+)");

    public Fuzzer() {
        super(Long.parseUnsignedLong(System.getenv().getOrDefault("CURFEW_TEST_SEED", "1")));
    }

    public <T> T pick(List<T> choices) {
        return choices.get(nextInt(choices.size()));
    }

    /** Replaces a few bytes or one JSON value. */
    byte[] mutate(byte[] input) {
        String text = new String(input, ISO_8859_1);
        int start = nextInt(text.length() + 1);
        int end = Math.min(text.length(), start + nextInt(3));
        Matcher value = FIELD_VALUE.matcher(text);
        if (nextBoolean() && value.find(start)) {
            start = value.start();
            end = value.end();
        }
        byte[] insert = nextBoolean() ? pick(FRAGMENTS).getBytes(UTF_8) : new byte[] {(byte) nextInt(256)};
        return (text.substring(0, start) + new String(insert, ISO_8859_1) + text.substring(end)).getBytes(ISO_8859_1);
    }

    String mutate(String input) {
        return new String(mutate(input.getBytes(UTF_8)), UTF_8);
    }

    String text() {
        List<String> characters = List.of("a", "b", " ", ":", "\"", "\\", "/", "\t", "\u00e9", "\uD83D\uDE00");
        return Stream.generate(() -> pick(characters)).limit(nextInt(6)).collect(Collectors.joining());
    }

    Map<String, Object> object(int depth) {
        var fields = new LinkedHashMap<String, Object>();
        for (int count = nextInt(5); count > 0; count--) {
            fields.put(text(), value(depth - 1));
        }
        return fields;
    }

    private Object value(int depth) {
        return switch (nextInt(depth == 0 ? 5 : 7)) {
            case 0 -> null;
            case 1 -> nextBoolean();
            case 2 -> nextLong() >> nextInt(64);
            case 3 -> nextGaussian() * 1e7;
            case 4 -> text() + (char) nextInt(32);
            case 5 -> object(depth);
            default -> Stream.generate(() -> value(depth - 1)).limit(nextInt(4)).toList();
        };
    }
}

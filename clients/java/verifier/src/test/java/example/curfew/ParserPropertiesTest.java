package example.curfew;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.internal.feed.EventParser;
import example.curfew.internal.feed.Messages;
import example.curfew.internal.feed.Position;
import example.curfew.internal.feed.Tracker;
import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.JsonParser;
import example.curfew.internal.json.JsonWriter;
import example.curfew.internal.token.Base64Url;
import example.curfew.internal.token.Claims;
import example.curfew.internal.token.Jwks;
import example.curfew.internal.token.ParsedJwt;
import example.curfew.testing.FakeVerifier;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpRequest;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectReader;

/** Any exception other than a parser's declared one fails these tests. */
class ParserPropertiesTest {
    private static final int CASES = 5_000;

    private final Fuzzer random = new Fuzzer();

    @Test
    void jsonRoundTripsAndAgreesWithJackson() throws IOException {
        ObjectReader strict = Scenario.JSON.reader()
                .with(DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
                .with(DeserializationFeature.FAIL_ON_READING_DUP_TREE_KEY);
        Comparator<JsonNode> byValue = (left, right) -> left.equals(right)
                || left.isNumber() && right.isNumber() && left.asDouble() == right.asDouble() ? 0 : 1;
        for (int i = 0; i < CASES; i++) {
            Map<String, Object> value = random.object(4);
            byte[] json = Scenario.JSON.writeValueAsBytes(value);
            assertEquals(value, JsonParser.parse(json, 4).fields());
            byte[] mutated = random.mutate(json);
            if (Scenario.accepts(() -> Messages.parse(mutated))) {
                String written = JsonWriter.write(Messages.parse(mutated).fields());
                assertTrue(strict.readTree(new String(mutated, UTF_8)).equals(byValue, strict.readTree(written)));
            }
        }
    }

    @Test
    void hugeInputIsRejectedWithoutOverflowingTheStack() {
        for (String unit : List.of("[", "{\"a\":", "9", "\"\\")) {
            assertFalse(Scenario.accepts(() -> Messages.parse(("{\"a\":" + unit.repeat(200_000)).getBytes(UTF_8))));
        }
    }

    @Test
    void eventsRoundTripWithAnyLineEnding() throws IOException {
        var parser = new EventParser();
        for (int i = 0; i < CASES; i++) {
            var event = new EventParser.Event(random.text(), random.text() + "\n" + random.text(), random.text());
            String wire = ":%s\nevent: %s\ndata: %s\nid: %s\n\n"
                    .formatted(random.text(), event.name(), event.data().replace("\n", "\ndata: "), event.id());
            var parsed = new ArrayList<EventParser.Event>();
            for (byte next : wire.replace("\n", random.pick(List.of("\n", "\r", "\r\n"))).getBytes(UTF_8)) {
                Optional.ofNullable(parser.accept(next)).ifPresent(parsed::add);
            }
            assertEquals(List.of(event), parsed);
        }
    }

    @Test
    void timestampsAndPositionsRoundTrip() throws IOException {
        for (int i = 0; i < CASES; i++) {
            Instant time = Instant.ofEpochSecond(random.nextLong(253_402_300_800L), random.nextInt(1_000_000_000));
            String mutatedTime = random.mutate(time.toString());
            var message = new JsonObject(Map.of("valid", time.toString(), "mutated", mutatedTime));
            assertEquals(time.toEpochMilli(), message.timestampMs("valid"));
            if (Scenario.accepts(() -> message.timestampMs("mutated"))) {
                assertEquals(Instant.parse(mutatedTime).toEpochMilli(), message.timestampMs("mutated"));
            }
            var position = new Position(Integer.toHexString(random.nextInt()), random.nextLong(1L << 53));
            assertEquals(position, Position.parse(position.toString()));
            String mutated = random.mutate(position.toString());
            Scenario.accepts(() -> assertEquals(mutated, Position.parse(mutated).toString()));
        }
    }

    @Test
    void modifiedJwtsAreInvalid() throws Exception {
        var verifier = new FakeVerifier();
        String jwt = verifier.login("ada");
        verifier.verify(jwt);
        for (int i = 0; i < CASES / 10; i++) {
            String mutated = random.mutate(jwt);
            if (!mutated.equals(jwt)) {
                assertThrows(RejectedException.class, () -> verifier.verify(mutated));
            }
        }
    }

    @Test
    void acceptedHeadersAndClaimsHaveTheExpectedTypes() throws IOException {
        ParsedJwt jwt = ParsedJwt.parse(new FakeVerifier().login("ada"));
        byte[] header = JsonWriter.write(new TreeMap<>(jwt.header().fields())).getBytes(UTF_8);
        for (int i = 0; i < CASES; i++) {
            String mutated = Base64Url.encode(random.mutate(header)) + ".e30.AA";
            Scenario.accepts(() -> assertFalse(ParsedJwt.parse(mutated).keyId().isEmpty()));
            Scenario.accepts(() -> {
                var session = new Session(Map.of(), Claims.parse(random.mutate(jwt.payload()), "test"));
                assertFalse(session.userId().isEmpty());
                assertEquals(26, session.sessionId().length());
                assertTrue(session.expiresAt().getEpochSecond() > (Long) session.claims().get("iat"));
            });
        }
    }

    @Test
    void corruptedKeySetsNeverCrash() throws IOException {
        List<JsonNode> sets = Scenario.vectors().stream().flatMap(vector -> vector.get("jwks").valueStream())
                .distinct().toList();
        for (int i = 0; i < CASES; i++) {
            Scenario.accepts(() -> Jwks.parse(random.mutate(Scenario.bytes(random.pick(sets)))));
        }
    }

    @Test
    void corruptedFeedMessagesNeverCrash() throws IOException {
        List<JsonNode> vectors = Scenario.vectors();
        for (int i = 0; i < CASES / 2; i++) {
            JsonNode vector = random.pick(vectors);
            var scenario = new Scenario(vector, 1);
            Tracker tracker = scenario.tracker;
            Function<JsonNode, byte[]> corrupt =
                    text -> random.nextInt(3) == 0 ? random.mutate(Scenario.bytes(text)) : Scenario.bytes(text);
            Scenario.accepts(() -> {
                for (JsonNode step : vector.get("steps")) {
                    if (step.has("list")) {
                        tracker.onListPage(corrupt.apply(step.get("list")));
                    } else if (step.has("ack")) {
                        tracker.onAckResponse(corrupt.apply(step.get("ack")));
                    } else if (step.has("stream")) {
                        tracker.onStream(corrupt.apply(step.at("/stream/text")));
                    } else if (step.has("ask") || step.has("opened")) {
                        scenario.run(step);
                    }
                }
            });
        }
    }

    @Test
    void nodeUrlsAreUsableOrRejectedWithoutBeingQuoted() {
        for (int i = 0; i < CASES; i++) {
            URI node;
            try {
                node = new Settings().apiKey("k").nodes(random.mutate("https://secret:7400/")).resolve().nodes().get(0);
            } catch (IllegalArgumentException error) {
                assertFalse(error.getMessage().contains("secret"));
                continue;
            }
            assertEquals("/v1", HttpRequest.newBuilder(node.resolve("/v1")).build().uri().getPath());
        }
    }
}

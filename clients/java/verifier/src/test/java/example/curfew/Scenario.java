package example.curfew;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.internal.core.Core;
import example.curfew.internal.core.Watches;
import example.curfew.internal.feed.StreamState;
import example.curfew.internal.feed.Tracker;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.Reading;
import example.curfew.internal.time.TimeSource;
import example.curfew.internal.token.Jwks;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/** Runs one of the shared test vectors against the core, without sockets or real clocks. */
final class Scenario implements TimeSource {
    static final ObjectMapper JSON = new ObjectMapper();

    final Core core;
    final Tracker tracker;
    private final JsonNode vector;
    private final int chunkBytes;
    private JsonNode step;
    private boolean broken;

    interface Input {
        void apply() throws MalformedException;
    }

    Scenario(JsonNode vector, int chunkBytes) {
        this.vector = vector;
        this.chunkBytes = chunkBytes;
        step = vector.at("/steps/0");
        core = new Core(List.of(vector.at("/settings/issuer").asString()), vector.at("/settings/audience").asString(),
                Duration.ofSeconds(vector.at("/settings/leeway_seconds").asLong()), this, Core.REVOCATIONS_MAX);
        tracker = new Tracker(core, new Watches(core, Runnable::run));
    }

    static List<JsonNode> vectors() throws IOException {
        var vectors = new ArrayList<JsonNode>();
        try (Stream<Path> files = Files.list(Path.of("../../../verifier/tests/vectors"))) {
            for (Path file : files.filter(path -> path.toString().endsWith(".json")).sorted().toList()) {
                vectors.add(JSON.readTree(file.toFile()));
            }
        }
        assertTrue(vectors.size() >= 82, "test vectors are missing");
        return vectors;
    }

    static boolean accepts(Input input) {
        try {
            input.apply();
            return true;
        } catch (MalformedException error) {
            return false;
        }
    }

    static String verdict(Core core, String jwt) {
        try {
            core.verify(jwt);
            return "accepted";
        } catch (RejectedException error) {
            return error.reason().code();
        }
    }

    @Override
    public long bootUs() {
        return step.get("boot_us").asLong();
    }

    @Override
    public long wallMs() {
        return step.get("wall_ms").asLong();
    }

    void run(JsonNode next) {
        step = next;
        Reading now = core.clock().read();
        if (step.has("ask")) {
            tracker.expect(step.get("ask").asString());
        } else if (step.has("list")) {
            accepts(() -> tracker.onListPage(bytes(step.get("list"))));
        } else if (step.has("ack")) {
            accepts(() -> tracker.onAckResponse(bytes(step.get("ack"))));
        } else if (step.has("jwks")) {
            byte[] body = bytes(vector.get("jwks").get(step.get("jwks").asString()));
            accepts(() -> core.keys().finishFetch(core.keys().beginFetch(), Jwks.parse(body), false));
        } else if (step.has("opened")) {
            tracker.resetStream();
            broken = false;
        } else if (step.has("stream")) {
            stream(bytes(step.at("/stream/text")), step.at("/stream/due"));
        } else if (step.has("verify")) {
            String jwt = vector.get("jwts").get(step.at("/verify/jwt").asString()).asString();
            assertEquals(step.at("/verify/verdict").asString(), verdict(core, jwt));
        } else if (step.has("position")) {
            assertEquals(step.get("position").asString("null"), String.valueOf(tracker.position()));
        } else {
            core.sweep(now, Integer.MAX_VALUE);
            assertEquals(step.required("remembered").asInt(), core.revocationCount());
        }
    }

    static byte[] bytes(JsonNode text) {
        return text.asString().getBytes(UTF_8);
    }

    private void stream(byte[] bytes, JsonNode expected) {
        boolean wasBroken = broken;
        boolean neededList = tracker.needsList();
        long keyRequests = core.keys().beginFetch();
        for (int start = 0; start < bytes.length && !broken; start += chunkBytes) {
            byte[] chunk = Arrays.copyOfRange(bytes, start, Math.min(bytes.length, start + chunkBytes));
            broken = !accepts(() -> tracker.onStream(chunk));
        }
        if (broken) {
            tracker.resetStream();
        }
        StreamState stream = tracker.stream();
        long confirmed = -1;
        if (stream != null && stream.isConfirmationWaiting()) {
            StreamState.Acknowledgment ack = stream.acknowledgment(core.clock().read());
            confirmed = ack.index();
            stream.markAcknowledged(ack);
        }
        List<String> due = expected.valueStream().map(JsonNode::asString).toList();
        assertEquals(due.contains("reconnect") || wasBroken, broken, "reconnect");
        if (!expected.isMissingNode()) {
            assertEquals(due.contains("keys"), core.keys().beginFetch() > keyRequests, "keys");
            assertEquals(due.contains("resync") || neededList, tracker.needsList(), "resync");
            long required = due.stream().filter(action -> action.startsWith("confirm "))
                    .mapToLong(action -> Long.parseLong(action.split(" ")[1])).max().orElse(-1);
            assertTrue(required < 0 ? confirmed < 0 : confirmed >= required, "confirm");
        }
    }
}

package example.curfew;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import example.curfew.internal.network.ResolvedSettings;
import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SettingsTest {
    @Test
    void acceptsValuesAsEditorsSaveThem(@TempDir Path directory) throws IOException {
        for (Charset charset : List.of(UTF_8, StandardCharsets.UTF_16LE)) {
            Path key = Files.writeString(directory.resolve("key"), "\uFEFFcfk_secret\r\n", charset);
            ResolvedSettings settings = Settings.from(Map.of(
                    "CURFEW_URL", "\"https://a:1, http://[::1]:2,\"\r", "CURFEW_ISSUER", "https://old, https://new",
                    "CURFEW_AUDIENCE", "'shop'\r", "CURFEW_API_KEY", "", "CURFEW_KEY_FILE", key + "\r")::get).resolve();
            assertEquals("[https://a:1, http://[::1]:2]", settings.nodes().toString());
            assertEquals(List.of("https://old", "https://new"), settings.issuers());
            assertEquals("shop", settings.audience());
            assertEquals("cfk_secret", settings.apiKey().value());
            assertFalse(settings.toString().contains("secret"));
        }
    }

    @Test
    void keyVariablesMustAgreeUnlessTheCodeSetsAKey(@TempDir Path directory) throws IOException {
        Path file = Files.writeString(directory.resolve("key"), "cfk_first\n");
        var variables = Map.of("CURFEW_API_KEY", "cfk_first", "CURFEW_KEY_FILE", file.toString());
        assertEquals("cfk_first", Settings.from(variables::get).resolve().apiKey().value());
        Files.writeString(file, "cfk_second");
        var error = assertThrows(IllegalArgumentException.class, () -> Settings.from(variables::get).resolve());
        assertEquals("CURFEW_API_KEY and CURFEW_KEY_FILE hold different keys; unset one of them", error.getMessage());
        assertEquals("cfk_third", Settings.from(variables::get).apiKey("cfk_third").resolve().apiKey().value());
    }

    @Test
    void acceptModeNeedsBothVariables() {
        var variables = Map.of("CURFEW_STALE", "'accept'\r", "CURFEW_ACCEPT_SECONDS", "86400\r");
        assertEquals(86_400, Settings.from(variables::get).apiKey("key").resolve().acceptSeconds());
        for (String seconds : List.of("", "0", "-1", "1m", "86401", "9".repeat(20))) {
            assertThrows(IllegalArgumentException.class, () -> StaleMode.parse("accept", seconds));
        }
        assertThrows(IllegalArgumentException.class, () -> StaleMode.parse("", "60"));
        assertThrows(IllegalArgumentException.class, () -> StaleMode.parse("ask", ""));
    }

    @Test
    void rejectsInvalidValuesWithoutQuotingThem() {
        var valid = Map.of("CURFEW_API_KEY", "key");
        Map.of("CURFEW_URL", "https://user:secret@a", "CURFEW_API_KEY", "a secret", "CURFEW_KEY_FILE", "cfk_secret",
                "CURFEW_CA_FILE", "pom.xml", "CURFEW_ISSUER", ",").forEach((name, value) -> {
                    var error = assertThrows(IllegalArgumentException.class, () -> Settings.from(
                            variable -> Map.of(name, value).getOrDefault(variable, valid.get(variable))).resolve());
                    assertFalse(error.getMessage().contains(value));
                });
        assertThrows(IllegalArgumentException.class, () -> new Settings().resolve());
        assertThrows(IllegalArgumentException.class, () -> new Settings().leeway(Duration.ofSeconds(11)));
    }
}

package example.curfew;

import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;

import example.curfew.internal.network.Credential;
import example.curfew.internal.network.ResolvedSettings;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/** Configures a verifier. Each method throws {@link IllegalArgumentException} for an invalid value. */
public final class Settings {
    private static final int NODES_MAX = 64;
    private static final int FILE_MAX_BYTES = 1 << 20;
    private static final Duration LEEWAY_MAX = Duration.ofSeconds(10);

    private List<URI> nodes = List.of(URI.create("http://127.0.0.1:7400"));
    private List<String> issuers = List.of();
    private Credential<List<Certificate>> authorities = Credential.of(List.of());
    /** Read at startup, so that a key in code overrides variables that conflict. */
    private Supplier<String> apiKey;
    private String audience = "curfew";
    private Duration leeway = Duration.ofSeconds(5);
    private StaleMode stale = StaleMode.FAIL_CLOSED;

    /** Reads the environment variables that {@code curfew applications add} prints, and the stale mode. */
    public static Settings fromEnvironment() {
        return from(System::getenv);
    }

    /** Reads the same variables from another source, which returns null for a variable that is not set. */
    public static Settings from(UnaryOperator<String> source) {
        Function<String, Optional<String>> variable =
                name -> Optional.ofNullable(source.apply(name)).map(Settings::clean).filter(text -> !text.isEmpty());
        var settings = new Settings();
        variable.apply("CURFEW_URL").map(Settings::split).ifPresent(settings::nodes);
        variable.apply("CURFEW_ISSUER").map(Settings::split).ifPresent(settings::issuers);
        variable.apply("CURFEW_AUDIENCE").ifPresent(settings::audience);
        variable.apply("CURFEW_CA_FILE").ifPresent(settings::caFile);
        variable.apply("CURFEW_API_KEY").ifPresent(settings::apiKey);
        variable.apply("CURFEW_KEY_FILE").ifPresent(settings::keyFile);
        return settings.stale(StaleMode.parse(
                variable.apply("CURFEW_STALE").orElse(""), variable.apply("CURFEW_ACCEPT_SECONDS").orElse("")));
    }

    /** Sets the URLs of the nodes. */
    public Settings nodes(String... urls) {
        require(urls.length > 0 && urls.length <= NODES_MAX, "CURFEW_URL must list 1 to " + NODES_MAX + " nodes");
        nodes = Arrays.stream(urls).map(Settings::parseNode).distinct().toList();
        return this;
    }

    /** Sets the API key, which needs the {@code revocations:read} scope. */
    public Settings apiKey(String key) {
        String parsed = parseApiKey(key);
        apiKey = () -> parsed;
        return this;
    }

    /** Sets the accepted {@code iss} values. By default, the verifier asks a node for the issuer. */
    public Settings issuers(String... values) {
        List<String> cleaned = Arrays.stream(values).map(Settings::clean).toList();
        require(!cleaned.isEmpty() && !cleaned.contains(""), "CURFEW_ISSUER must list at least one issuer");
        issuers = cleaned;
        return this;
    }

    /** Sets the value that the {@code aud} claim must contain. */
    public Settings audience(String value) {
        require(!clean(value).isEmpty(), "the audience must not be empty");
        audience = clean(value);
        return this;
    }

    /** Sets how long a JWT is still accepted after it expires. The default is 5 seconds. */
    public Settings leeway(Duration value) {
        require(!value.isNegative() && value.compareTo(LEEWAY_MAX) <= 0, "the leeway must be 0 to 10 seconds");
        leeway = value;
        return this;
    }

    /** Sets what the verifier does while it is stale. The default is {@link StaleMode#FAIL_CLOSED}. */
    public Settings stale(StaleMode mode) {
        require(mode != null, "the stale mode must not be null");
        stale = mode;
        return this;
    }

    /** Trusts these PEM certificates in addition to the JVM's CAs. */
    public Settings ca(String pem) {
        authorities = Credential.of(parseAuthorities(pem));
        return this;
    }

    ResolvedSettings resolve() {
        require(apiKey != null, "no API key in CURFEW_API_KEY or CURFEW_KEY_FILE; run "
                + "`curfew applications add NAME > NAME.env`, and start the application with those variables");
        return new ResolvedSettings(
                nodes, Credential.load(apiKey), issuers, audience, leeway, authorities, stale.acceptSeconds);
    }

    private void keyFile(String path) {
        Supplier<String> variable = apiKey;
        apiKey = () -> {
            String stored = parseApiKey(readFile("CURFEW_KEY_FILE", path));
            require(variable == null || variable.get().equals(stored),
                    "CURFEW_API_KEY and CURFEW_KEY_FILE hold different keys; unset one of them");
            return stored;
        };
    }

    private void caFile(String path) {
        authorities = Credential.load(() -> parseAuthorities(readFile("CURFEW_CA_FILE", path)));
    }

    private static String parseApiKey(String key) {
        require(clean(key).matches("[!-~]+"), "the API key is empty or contains invalid characters; copy it again");
        return clean(key);
    }

    private static List<Certificate> parseAuthorities(String pem) {
        String problem = "the CA (CURFEW_CA_FILE) is not a PEM certificate; get it with `curfew ca show --pem`";
        try {
            var input = new ByteArrayInputStream(clean(pem).getBytes(UTF_8));
            List<Certificate> parsed = List.copyOf(CertificateFactory.getInstance("X.509").generateCertificates(input));
            require(!parsed.isEmpty(), problem);
            return parsed;
        } catch (CertificateException error) {
            throw new IllegalArgumentException(problem, error);
        }
    }

    /** Errors omit the URL, because it may contain a password. */
    private static URI parseNode(String text) {
        String problem = "each node in CURFEW_URL must look like https://node-1:7400, "
                + "without credentials, a path, or an underscore";
        require(clean(text).matches("(?i)https?://[^/?#@]+/?"), problem);
        try {
            var url = new URI(clean(text));
            require(url.getHost() != null && url.getPort() <= 65_535, problem);
            return url;
        } catch (URISyntaxException error) {
            throw new IllegalArgumentException(problem);
        }
    }

    /** Errors omit the path, in case the variable contains the key itself. */
    private static String readFile(String variable, String path) {
        try (var input = Files.newInputStream(Path.of(path))) {
            byte[] bytes = input.readNBytes(FILE_MAX_BYTES + 1);
            require(bytes.length <= FILE_MAX_BYTES, "the file in " + variable + " is larger than 1 MiB");
            // Windows PowerShell saves files as UTF-16.
            return new String(bytes, bytes.length > 0 && bytes[0] == (byte) 0xff ? UTF_16 : UTF_8);
        } catch (IOException | InvalidPathException error) {
            throw new IllegalArgumentException("cannot read the file in %s (%s); the working directory is %s"
                    .formatted(variable, error.getClass().getSimpleName(), Path.of("").toAbsolutePath()));
        }
    }

    private static String[] split(String list) {
        return Arrays.stream(list.split("[\\s,]+")).filter(item -> !item.isEmpty()).toArray(String[]::new);
    }

    /** Removes the byte order mark, whitespace, and quotes that editors and shells add. */
    private static String clean(String value) {
        return value.replace("\uFEFF", "").strip().replaceFirst("^([\"'])([^\"']*)\\1$", "$2").strip();
    }

    static void require(boolean condition, String problem) {
        if (!condition) {
            throw new IllegalArgumentException(problem);
        }
    }
}

package example.curfew;

import static example.curfew.NetworkTest.until;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import example.curfew.internal.network.ClusterVerifier;
import example.curfew.internal.network.ResolvedSettings;
import example.curfew.internal.time.SystemClock;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.time.Duration;
import java.util.Base64;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class RotationTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(2);
    private static final String PASSWORD = "password";

    @TempDir
    private Path directory;

    @Test
    void rejectedKeyFileIsReadAgain() throws Exception {
        Path file = Files.writeString(directory.resolve("api.key"), "old");
        Settings settings = Settings.from(Map.of("CURFEW_KEY_FILE", file.toString())::get);
        try (var node = new MockNode(new Issuer("first"))) {
            ResolvedSettings resolved = settings.nodes("http://" + node.address()).resolve();
            Files.writeString(file, "key");
            try (Verifier verifier = new ClusterVerifier(resolved, new SystemClock())) {
                verifier.awaitReady(TIMEOUT);

                Files.writeString(file, "\uFEFFnext\r\n");
                node.apiKey = "next";
                node.silence();
                node.revoke("session", "session_id", Issuer.sessionId(1));
                until(() -> node.acknowledged.get() == 1);
            }
        }
    }

    @Test
    void caFileIsReadAgainAfterAFailedHandshake() throws Exception {
        KeyStore next = generateCertificate("next");
        var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(next, PASSWORD.toCharArray());
        SSLContext tls = SSLContext.getInstance("TLS");
        tls.init(keys.getKeyManagers(), null, null);
        Path file = Files.writeString(directory.resolve("ca.pem"), toPem(generateCertificate("old")));
        Settings settings = Settings.from(Map.of("CURFEW_CA_FILE", file.toString())::get).apiKey("key");
        try (var node = new MockNode(new Issuer("first"), tls.getServerSocketFactory());
                Verifier verifier = Verifier.start(settings.nodes("https://" + node.address()))) {
            Files.writeString(file, "");
            until(() -> assertThrows(TimeoutException.class, () -> verifier.awaitReady(Duration.ZERO))
                    .getMessage().contains("not a PEM certificate"));
            Files.writeString(file, toPem(next));
            verifier.awaitReady(TIMEOUT);
        }
    }

    private KeyStore generateCertificate(String name) throws Exception {
        Path store = directory.resolve(name);
        Process keytool = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "keytool").toString(),
                "-genkeypair", "-keyalg", "EC", "-alias", "node", "-dname", "CN=" + name, "-ext", "san=ip:127.0.0.1",
                "-keystore", store.toString(), "-storepass", PASSWORD).start();
        assertEquals(0, keytool.waitFor());
        return KeyStore.getInstance(store.toFile(), PASSWORD.toCharArray());
    }

    private static String toPem(KeyStore store) throws Exception {
        String body = Base64.getMimeEncoder().encodeToString(store.getCertificate("node").getEncoded());
        return "-----BEGIN CERTIFICATE-----\n" + body + "\n-----END CERTIFICATE-----\n";
    }
}

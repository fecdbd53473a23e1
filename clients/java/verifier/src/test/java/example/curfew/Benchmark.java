package example.curfew;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.proc.SecurityContext;
import com.nimbusds.jose.proc.SingleKeyJWSKeySelector;
import com.nimbusds.jwt.JWTClaimsSet;
import com.nimbusds.jwt.proc.DefaultJWTClaimsVerifier;
import com.nimbusds.jwt.proc.DefaultJWTProcessor;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.security.PublicKey;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;

/** Compares the verifier with Nimbus in alternating rounds, using thread CPU time so that other load matters less. */
public final class Benchmark {
    private static final int WARMUP_ROUNDS = 15;
    private static final int ROUNDS = 21;
    private static final int JWTS_PER_ROUND = 100;
    private static final int CACHED_PASSES = 500;
    private static final int REVOCATIONS = 10_000;

    private interface Subject {
        String of(String jwt) throws Exception;
    }

    private Benchmark() {}

    public static void main(String[] arguments) throws Exception {
        try (var node = new MockNode(new Issuer("benchmark"))) {
            for (int i = 0; i < REVOCATIONS; i++) {
                node.list("session", "session_id", Issuer.sessionId(JWTS_PER_ROUND + i));
            }
            var nimbus = new DefaultJWTProcessor<SecurityContext>();
            // Convert the key once, which is Nimbus's fastest configuration.
            PublicKey key = node.issuer.keys().getKeys().get(0).toECKey().toPublicKey();
            nimbus.setJWSKeySelector(new SingleKeyJWSKeySelector<>(JWSAlgorithm.ES256, key));
            nimbus.setJWTClaimsSetVerifier(new DefaultJWTClaimsVerifier<>(
                    "shop", new JWTClaimsSet.Builder().issuer(Issuer.URL).build(), Set.of("sub", "exp")));
            try (Verifier verifier = Verifier.start(node.settings())) {
                verifier.awaitReady(Duration.ofMinutes(1));
                compare(node.issuer, List.of(
                        jwt -> nimbus.process(jwt, null).getSubject(), jwt -> verifier.verify(jwt).userId()));
            }
        }
    }

    private static void compare(Issuer issuer, List<Subject> libraries) throws Exception {
        double[][] samples = new double[3][WARMUP_ROUNDS + ROUNDS];
        for (int round = 0; round < WARMUP_ROUNDS + ROUNDS; round++) {
            var jwts = new ArrayList<byte[]>();
            for (int i = 0; i < JWTS_PER_ROUND; i++) {
                jwts.add(issuer.sign(i).getBytes(US_ASCII));
            }
            for (int library : List.of(round % 2, 1 - round % 2)) {
                samples[library][round] = measureUs(libraries.get(library), jwts, 1);
            }
            samples[2][round] = measureUs(libraries.get(1), jwts, CACHED_PASSES);
        }
        double[] medians = Arrays.stream(samples)
                .mapToDouble(all -> Arrays.stream(all).skip(WARMUP_ROUNDS).sorted().toArray()[ROUNDS / 2]).toArray();
        System.out.printf("Java %s, median thread CPU time per ES256 JWT%n", Runtime.version());
        System.out.printf("Nimbus          %8.2f us%n", medians[0]);
        System.out.printf("Curfew, new     %8.2f us  %.2f times as long%n", medians[1], medians[1] / medians[0]);
        System.out.printf("Curfew, cached  %8.2f us  %.0f times as fast%n", medians[2], medians[0] / medians[2]);
    }

    private static double measureUs(Subject subject, List<byte[]> jwts, int passes) throws Exception {
        ThreadMXBean cpu = ManagementFactory.getThreadMXBean();
        long startedNs = cpu.getCurrentThreadCpuTime();
        for (int pass = 0; pass < passes; pass++) {
            for (byte[] jwt : jwts) {
                // Like a real request, a new string has no cached hash code.
                assertEquals("ada", subject.of(new String(jwt, US_ASCII)));
            }
        }
        return (cpu.getCurrentThreadCpuTime() - startedNs) / 1000.0 / passes / jwts.size();
    }
}

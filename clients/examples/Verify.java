// Verifies the JWT in the environment variable JWT against ISSUER and CURFEW_AUDIENCE, and prints its user.
// This example ignores revocations. To enforce them, use the library described in docs/use/java.md.
// It requires com.nimbusds:nimbus-jose-jwt 9.28 or later.

import com.nimbusds.jose.JOSEObjectType;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.jwk.source.JWKSourceBuilder;
import com.nimbusds.jose.proc.DefaultJOSEObjectTypeVerifier;
import com.nimbusds.jose.proc.JWSVerificationKeySelector;
import com.nimbusds.jose.proc.SecurityContext;
import com.nimbusds.jwt.JWTClaimsSet;
import com.nimbusds.jwt.proc.DefaultJWTClaimsVerifier;
import com.nimbusds.jwt.proc.DefaultJWTProcessor;
import java.net.URL;
import java.util.Set;

public class Verify {
    public static void main(String[] arguments) throws Exception {
        String issuer = System.getenv("ISSUER");
        String audience = System.getenv().getOrDefault("CURFEW_AUDIENCE", "curfew");
        var keys = JWKSourceBuilder.create(new URL(issuer.replaceAll("/$", "") + "/.well-known/jwks.json")).build();
        var expected = new JWTClaimsSet.Builder().issuer(issuer).build();

        var processor = new DefaultJWTProcessor<SecurityContext>();
        processor.setJWSTypeVerifier(new DefaultJOSEObjectTypeVerifier<>(new JOSEObjectType("at+jwt")));
        processor.setJWSKeySelector(new JWSVerificationKeySelector<>(JWSAlgorithm.ES256, keys));
        processor.setJWTClaimsSetVerifier(new DefaultJWTClaimsVerifier<>(audience, expected, Set.of("sub", "exp")));
        System.out.println(processor.process(System.getenv("JWT"), null).getSubject());
    }
}

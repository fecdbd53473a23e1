// Verifies the JWT in the environment variable JWT against ISSUER, and prints its user. It does not hear of revocations.
// It needs com.nimbusds:nimbus-jose-jwt, from version 9.28 on.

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
        var keys = JWKSourceBuilder.create(new URL(issuer.replaceAll("/$", "") + "/.well-known/jwks.json")).build();
        var expected = new JWTClaimsSet.Builder().issuer(issuer).build();

        var processor = new DefaultJWTProcessor<SecurityContext>();
        processor.setJWSTypeVerifier(new DefaultJOSEObjectTypeVerifier<>(new JOSEObjectType("at+jwt")));
        processor.setJWSKeySelector(new JWSVerificationKeySelector<>(JWSAlgorithm.ES256, keys));
        processor.setJWTClaimsSetVerifier(new DefaultJWTClaimsVerifier<>("curfew", expected, Set.of("sub", "exp")));
        System.out.println(processor.process(System.getenv("JWT"), null).getSubject());
    }
}

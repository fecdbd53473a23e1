package example.curfew;

import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.JOSEObjectType;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.JWSHeader;
import com.nimbusds.jose.JWSObject;
import com.nimbusds.jose.Payload;
import com.nimbusds.jose.crypto.ECDSASigner;
import com.nimbusds.jose.jwk.Curve;
import com.nimbusds.jose.jwk.JWKSet;
import com.nimbusds.jose.jwk.gen.ECKeyGenerator;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/** Signs ES256 JWTs with Nimbus, independently of the code under test. */
final class Issuer {
    static final String URL = "https://sessions.example";

    private final com.nimbusds.jose.jwk.ECKey key;

    Issuer(String keyId) throws JOSEException {
        key = new ECKeyGenerator(Curve.P_256).keyID(keyId).algorithm(JWSAlgorithm.ES256).generate();
    }

    static String sessionId(int number) {
        return "ses_%021dA".formatted(number);
    }

    JWKSet keys() {
        return new JWKSet(key.toPublicJWK());
    }

    String sign(int number) throws JOSEException {
        long now = Instant.now().getEpochSecond();
        var header = new JWSHeader.Builder(JWSAlgorithm.ES256).type(JOSEObjectType.JWT).keyID(key.getKeyID()).build();
        var jwt = new JWSObject(header, new Payload(Map.<String, Object>of("iss", URL, "aud", "shop", "sub", "ada",
                "sid", sessionId(number), "client_id", "shop", "jti", UUID.randomUUID().toString(), "rev", 1,
                "iat", now, "exp", now + 3600, "amr", List.of("pwd"))));
        jwt.sign(new ECDSASigner(key));
        return jwt.serialize();
    }
}

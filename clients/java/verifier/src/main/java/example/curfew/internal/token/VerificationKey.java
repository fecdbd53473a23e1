package example.curfew.internal.token;

import java.math.BigInteger;
import java.security.InvalidKeyException;
import java.security.NoSuchAlgorithmException;
import java.security.PublicKey;
import java.security.Signature;
import java.security.SignatureException;
import java.security.interfaces.ECPublicKey;
import java.security.interfaces.RSAPublicKey;
import java.util.Map;
import java.util.stream.Stream;

/** A public key and the only algorithm that it may be used with. */
public record VerificationKey(String algorithm, PublicKey key) {
    /** Maps each supported JWS algorithm to its JCA name. */
    static final Map<String, String> ALGORITHMS =
            Map.of("ES256", "SHA256withECDSAinP1363Format", "EdDSA", "Ed25519", "RS256", "SHA256withRSA");

    boolean verifies(byte[] message, byte[] signature) {
        if (!isWellFormed(signature)) {
            return false;
        }
        try {
            Signature verifier = Signature.getInstance(ALGORITHMS.get(algorithm));
            verifier.initVerify(key);
            verifier.update(message);
            return verifier.verify(signature);
        } catch (InvalidKeyException | SignatureException error) {
            return false;
        } catch (NoSuchAlgorithmException error) {
            throw new IllegalStateException("this JVM does not support " + algorithm, error);
        }
    }

    private boolean isWellFormed(byte[] signature) {
        if (key instanceof ECPublicKey ec) {
            // Java 17.0.2 and earlier accept r = s = 0 for any message (CVE-2022-21449).
            return signature.length == 64 && Stream.of(0, 32)
                    .map(offset -> new BigInteger(1, signature, offset, 32))
                    .allMatch(scalar -> scalar.signum() > 0 && scalar.compareTo(ec.getParams().getOrder()) < 0);
        }
        return key instanceof RSAPublicKey || signature.length == 64;
    }
}

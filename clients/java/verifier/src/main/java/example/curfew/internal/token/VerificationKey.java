package example.curfew.internal.token;

import java.security.InvalidKeyException;
import java.security.NoSuchAlgorithmException;
import java.security.PublicKey;
import java.security.Signature;
import java.security.SignatureException;
import java.security.interfaces.RSAPublicKey;
import java.util.Map;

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
        return key instanceof RSAPublicKey || signature.length == 64;
    }
}

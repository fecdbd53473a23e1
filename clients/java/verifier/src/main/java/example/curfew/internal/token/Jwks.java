package example.curfew.internal.token;

import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.JsonParser;
import example.curfew.internal.json.MalformedException;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.security.AlgorithmParameters;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PublicKey;
import java.security.spec.ECFieldFp;
import java.security.spec.ECGenParameterSpec;
import java.security.spec.ECParameterSpec;
import java.security.spec.ECPoint;
import java.security.spec.ECPublicKeySpec;
import java.security.spec.EllipticCurve;
import java.security.spec.RSAPublicKeySpec;
import java.security.spec.X509EncodedKeySpec;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;

/** Parses the cluster's public keys. One unusable key invalidates the entire set. */
public final class Jwks {
    public static final int MAX_BYTES = 256 * 1024;
    static final Pattern KEY_ID = Pattern.compile("[\\w-]{1,64}");
    private static final int KEYS_MAX = 64;
    private static final int DEPTH_MAX = 6;
    private static final Set<String> KEY_TYPES = Set.of("EC", "OKP", "RSA");
    /** The DER prefix of an Ed25519 SubjectPublicKeyInfo (RFC 8410). */
    private static final byte[] ED25519_PREFIX = HexFormat.of().parseHex("302a300506032b6570032100");

    private Jwks() {}

    public static Map<String, VerificationKey> parse(byte[] body) throws MalformedException {
        MalformedException.unless(body.length <= MAX_BYTES, "the JWKS is too large");
        List<?> entries = JsonParser.parse(body, DEPTH_MAX).array("keys");
        MalformedException.unless(entries.size() <= KEYS_MAX, "the JWKS has too many keys");
        var ids = new HashSet<String>();
        var keys = new HashMap<String, VerificationKey>();
        for (Object entry : entries) {
            JsonObject jwk = JsonObject.of(entry);
            String id = jwk.matching("kid", KEY_ID);
            require(ids.add(id) && !"oct".equals(jwk.get("kty")));
            boolean unsupported = jwk.get("kty") instanceof String type && !KEY_TYPES.contains(type)
                    || jwk.get("alg") instanceof String name && !VerificationKey.ALGORITHMS.containsKey(name);
            if (!unsupported) {
                keys.put(id, new VerificationKey(jwk.string("alg"), parseKey(jwk)));
            }
        }
        return Map.copyOf(keys);
    }

    private static PublicKey parseKey(JsonObject jwk) throws MalformedException {
        require(!jwk.has("use") || "sig".equals(jwk.get("use")));
        if (jwk.has("key_ops")) {
            List<?> operations = jwk.array("key_ops");
            require(operations.contains("verify") && operations.stream().allMatch(String.class::isInstance));
        }
        try {
            return switch (jwk.string("alg") + " " + jwk.string("kty")) {
                case "ES256 EC" -> parseP256(jwk);
                case "EdDSA OKP" -> parseEd25519(jwk);
                case "RS256 RSA" -> KeyFactory.getInstance("RSA").generatePublic(
                        new RSAPublicKeySpec(oddInteger(jwk, "n", 2048, 8192), oddInteger(jwk, "e", 2, 32)));
                default -> throw new MalformedException("a key's type does not match its algorithm");
            };
        } catch (GeneralSecurityException error) {
            throw new MalformedException("the JVM cannot load a public key: " + error.getMessage());
        }
    }

    private static PublicKey parseP256(JsonObject jwk) throws MalformedException, GeneralSecurityException {
        require("P-256".equals(jwk.get("crv")));
        AlgorithmParameters parameters = AlgorithmParameters.getInstance("EC");
        parameters.init(new ECGenParameterSpec("secp256r1"));
        ECParameterSpec spec = parameters.getParameterSpec(ECParameterSpec.class);
        var x = new BigInteger(1, coordinate(jwk, "x"));
        var y = new BigInteger(1, coordinate(jwk, "y"));
        // KeyFactory does not check that the point is on the curve.
        EllipticCurve curve = spec.getCurve();
        BigInteger prime = ((ECFieldFp) curve.getField()).getP();
        require(x.max(y).compareTo(prime) < 0);
        require(y.pow(2).mod(prime).equals(x.pow(3).add(curve.getA().multiply(x)).add(curve.getB()).mod(prime)));
        return KeyFactory.getInstance("EC").generatePublic(new ECPublicKeySpec(new ECPoint(x, y), spec));
    }

    private static PublicKey parseEd25519(JsonObject jwk) throws MalformedException, GeneralSecurityException {
        require("Ed25519".equals(jwk.get("crv")));
        byte[] x = coordinate(jwk, "x");
        byte[] encoded = ByteBuffer.allocate(ED25519_PREFIX.length + x.length).put(ED25519_PREFIX).put(x).array();
        return KeyFactory.getInstance("Ed25519").generatePublic(new X509EncodedKeySpec(encoded));
    }

    private static byte[] coordinate(JsonObject jwk, String name) throws MalformedException {
        byte[] bytes = Base64Url.decode(jwk.string(name));
        require(bytes.length == 32);
        return bytes;
    }

    private static BigInteger oddInteger(JsonObject jwk, String name, int minBits, int maxBits)
            throws MalformedException {
        byte[] bytes = Base64Url.decode(jwk.string(name));
        var value = new BigInteger(1, bytes);
        require(bytes[0] != 0 && value.testBit(0) && value.bitLength() >= minBits && value.bitLength() <= maxBits);
        return value;
    }

    private static void require(boolean condition) throws MalformedException {
        MalformedException.unless(condition, "the JWKS contains an invalid or duplicate key");
    }
}

package example.curfew.internal.token;

import static java.nio.charset.StandardCharsets.US_ASCII;

import example.curfew.Session;
import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.JsonParser;
import example.curfew.internal.json.MalformedException;
import java.util.List;
import java.util.regex.Pattern;

/** A well-formed JWT whose signature and claims have not been checked yet. */
public record ParsedJwt(String keyId, JsonObject header, byte[] signingInput, byte[] payload, byte[] signature) {
    private static final int MAX_LENGTH = 8192;
    private static final int HEADER_DEPTH_MAX = 4;
    private static final Pattern TYPE = Pattern.compile("(?i)(application/)?at\\+jwt|jwt");
    /** Parameters that change what a signature means or where its key comes from. */
    private static final List<String> FORBIDDEN =
            List.of("crit", "b64", "jwk", "jku", "x5u", "x5c", "zip", "enc", "cty", "p2c");

    public static ParsedJwt parse(String jwt) throws MalformedException {
        MalformedException.unless(jwt.length() <= MAX_LENGTH, "it is too long");
        String[] segments = jwt.split("\\.", 4);
        MalformedException.unless(segments.length == 3, "it does not have three segments");
        JsonObject header = JsonParser.parse(Base64Url.decode(segments[0]), HEADER_DEPTH_MAX);
        header.matching("typ", TYPE);
        header.string("alg");
        MalformedException.unless(FORBIDDEN.stream().noneMatch(header::has), "it has a forbidden header parameter");
        return new ParsedJwt(header.matching("kid", Jwks.KEY_ID), header,
                jwt.substring(0, jwt.lastIndexOf('.')).getBytes(US_ASCII),
                Base64Url.decode(segments[1]), Base64Url.decode(segments[2]));
    }

    /** Runs the checks whose results can be cached. */
    public Session verify(VerificationKey key, String audience) throws MalformedException {
        MalformedException.unless(key.algorithm().equals(header.get("alg")), "its algorithm does not match its key");
        MalformedException.unless(key.verifies(signingInput, signature), "its signature is invalid");
        return new Session(header.fields(), Claims.parse(payload, audience));
    }
}

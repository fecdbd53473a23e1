package example.curfew.internal.token;

import example.curfew.internal.json.MalformedException;
import java.util.Base64;

/** Canonical, unpadded base64url. */
public final class Base64Url {
    private Base64Url() {}

    public static String encode(byte[] bytes) {
        return Base64.getUrlEncoder().withoutPadding().encodeToString(bytes);
    }

    static byte[] decode(String text) throws MalformedException {
        try {
            byte[] bytes = Base64.getUrlDecoder().decode(text);
            MalformedException.unless(bytes.length > 0 && encode(bytes).equals(text), "noncanonical base64url");
            return bytes;
        } catch (IllegalArgumentException error) {
            throw new MalformedException("invalid base64url");
        }
    }
}

package example.curfew.internal.json;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;

/** Decodes UTF-8 without replacing invalid sequences. */
public final class Utf8 {
    private Utf8() {}

    public static String decode(byte[] bytes) throws MalformedException {
        try {
            return UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
        } catch (CharacterCodingException error) {
            throw new MalformedException("invalid UTF-8");
        }
    }
}

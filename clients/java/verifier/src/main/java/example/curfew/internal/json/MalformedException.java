package example.curfew.internal.json;

import java.io.IOException;

/** Reports input that violates the feed protocol. The message never quotes the input. */
public final class MalformedException extends IOException {
    public MalformedException(String problem) {
        super(problem);
    }

    public static void unless(boolean condition, String problem) throws MalformedException {
        if (!condition) {
            throw new MalformedException(problem);
        }
    }
}

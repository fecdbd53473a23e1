package example.curfew.internal.network;

import java.io.IOException;
import java.util.function.Supplier;

/** An API key or a list of CAs, together with the source from which it can be loaded again. */
public record Credential<T>(T value, Supplier<T> source) {
    /** Returns a credential that never changes. */
    public static <T> Credential<T> of(T value) {
        return load(() -> value);
    }

    /** The source throws {@link IllegalArgumentException} if it is unreadable or invalid. */
    public static <T> Credential<T> load(Supplier<T> source) {
        return new Credential<>(source.get(), source);
    }

    /** Loads the current value after a rejection, and reports both problems if that fails. */
    Credential<T> reload(IOException rejection) throws IOException {
        try {
            return load(source);
        } catch (IllegalArgumentException error) {
            throw new IOException(rejection.getMessage() + "; " + error.getMessage(), error);
        }
    }

    /** Omits the value. */
    @Override
    public String toString() {
        return "Credential";
    }
}

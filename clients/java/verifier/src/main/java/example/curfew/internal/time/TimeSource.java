package example.curfew.internal.time;

import java.util.OptionalLong;

/** The clocks that a verifier reads. */
public interface TimeSource {
    /** Returns monotonic microseconds since an arbitrary origin. */
    long bootUs();

    long wallMs();

    /** Returns an uptime that includes time spent suspended, if the platform provides one. This may perform I/O. */
    default OptionalLong uptimeMs() {
        return OptionalLong.empty();
    }
}

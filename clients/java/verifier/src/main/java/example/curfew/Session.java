package example.curfew;

import java.io.Serializable;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;

/**
 * The session of an accepted JWT, as returned by {@link Verifier#verify}.
 *
 * @param header the JWT's header, which is immutable
 * @param claims the JWT's claims, which are immutable; integers are {@code Long} values if they fit
 */
public record Session(Map<String, Object> header, Map<String, Object> claims) implements Serializable {
    /** Returns the {@code sub} claim. */
    public String userId() {
        return (String) claims.get("sub");
    }

    /** Returns the {@code sid} claim. */
    public String sessionId() {
        return (String) claims.get("sid");
    }

    /** Returns the staff member who is impersonating the user, if any. */
    public Optional<String> actor() {
        return claims.get("act") instanceof Map<?, ?> act && act.get("sub") instanceof String actor
                ? Optional.of(actor)
                : Optional.empty();
    }

    /** Returns the ID of the key that signed the JWT. */
    public String keyId() {
        return (String) header.get("kid");
    }

    /** Returns when the JWT expires. The session usually outlives it. */
    public Instant expiresAt() {
        return Instant.ofEpochSecond((Long) claims.get("exp"));
    }

    /** Omits the claims, which may contain personal data. */
    @Override
    public String toString() {
        return "Session[" + sessionId() + "]";
    }
}

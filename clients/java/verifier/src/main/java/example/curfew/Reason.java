package example.curfew;

import java.util.Locale;

/** Why a JWT was rejected or a watch ended. */
public enum Reason {
    TOKEN_MISSING("send a JWT as Authorization: Bearer <JWT>"),
    TOKEN_INVALID("the JWT is invalid"),
    TOKEN_EXPIRED("the JWT has expired"),
    SESSION_REVOKED("the session was revoked"),
    SESSION_CHANGED("the session has changed; get a new JWT with the session token"),
    /** The session is active, but it doesn't meet a {@link StepUp}. */
    REAUTHENTICATION_REQUIRED("the login is too weak or too old"),
    /** The JWT may be valid, so the client must retry instead of logging the user out. */
    VERIFIER_STALE("the verifier may have missed revocations; try again");

    private final String description;

    Reason(String description) {
        this.description = description;
    }

    /** Returns the error code that all Curfew libraries use, such as {@code session_revoked}. */
    public String code() {
        return name().toLowerCase(Locale.ROOT);
    }

    /** Returns an explanation that is safe to send to the client. */
    public String description() {
        return description;
    }

    /** Returns 503 for a stale verifier, and 401 otherwise. */
    public int httpStatus() {
        return this == VERIFIER_STALE ? 503 : 401;
    }
}

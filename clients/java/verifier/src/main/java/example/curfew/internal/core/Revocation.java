package example.curfew.internal.core;

import example.curfew.Reason;
import example.curfew.Session;
import example.curfew.internal.token.Claims;
import java.util.List;

/**
 * A revocation from the feed.
 *
 * @param target the session, user, application, or key ID, depending on the scope
 * @param below the log index below which JWTs are covered; unused for sessions and keys
 * @param except the session that a user revocation exempts, or null
 */
public record Revocation(Scope scope, String target, long below, String except, long retentionMs) {
    /** What a revocation applies to, in the order of precedence. */
    public enum Scope {
        KEY, SESSION, USER, APPLICATION, ALL, CHANGE;

        static final List<Scope> VALUES = List.of(values());

        public String targetOf(Session session) {
            return switch (this) {
                case KEY -> session.keyId();
                case SESSION, CHANGE -> session.sessionId();
                case USER -> session.userId();
                case APPLICATION -> session.claims().get("client_id") instanceof String name ? name : "";
                case ALL -> "";
            };
        }

        Reason reason() {
            return switch (this) {
                case KEY -> Reason.TOKEN_INVALID;
                case SESSION, USER, APPLICATION, ALL -> Reason.SESSION_REVOKED;
                case CHANGE -> Reason.SESSION_CHANGED;
            };
        }
    }

    public boolean covers(Session session) {
        return target.equals(scope.targetOf(session)) && switch (scope) {
            case KEY, SESSION -> true;
            case APPLICATION, ALL -> Claims.integer(session, "rev") < below;
            case USER -> Claims.integer(session, "rev") < below && !session.sessionId().equals(except);
            case CHANGE -> Claims.integer(session, "curfew_change") < below;
        };
    }
}

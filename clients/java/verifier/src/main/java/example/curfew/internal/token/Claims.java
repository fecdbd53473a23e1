package example.curfew.internal.token;

import example.curfew.Reason;
import example.curfew.Session;
import example.curfew.StepUp;
import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.JsonParser;
import example.curfew.internal.json.MalformedException;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;

/** Validates and reads the claims that verification depends on. */
public final class Claims {
    public static final Pattern SESSION_ID = Pattern.compile("ses_[\\w-]{21}[AQgw]");
    private static final Pattern NOT_EMPTY = Pattern.compile("(?s).+");
    private static final int DEPTH_MAX = 16;
    private static final long LIFETIME_MAX_SECONDS = 3600;

    private Claims() {}

    public static Map<String, Object> parse(byte[] payload, String audience) throws MalformedException {
        JsonObject claims = JsonParser.parse(payload, DEPTH_MAX);
        for (String name : List.of("iss", "sub", "client_id", "jti")) {
            claims.matching(name, NOT_EMPTY);
        }
        claims.matching("sid", SESSION_ID);
        claims.integer("rev");
        if (claims.has("nbf")) {
            claims.integer("nbf");
        }
        List<?> audiences = claims.get("aud") instanceof String single ? List.of(single) : claims.array("aud");
        boolean wellFormed = audiences.stream().allMatch(item -> item instanceof String name && !name.isEmpty());
        MalformedException.unless(wellFormed && audiences.contains(audience), "its audience is not " + audience);
        MalformedException.unless(!claims.has("cnf"), "it is bound to a key, so it is not a bearer token");
        long lifetime = claims.integer("exp") - claims.integer("iat");
        MalformedException.unless(lifetime > 0 && lifetime <= LIFETIME_MAX_SECONDS, "its lifetime is invalid");
        return claims.fields();
    }

    /** Returns whether the user has reached the required level, or a higher one, recently enough. */
    public static boolean meets(Session session, StepUp stepUp, long nowMs) {
        Map<String, Object> claims = session.claims();
        Map<?, ?> times = claims.get("curfew_acr_times") instanceof Map<?, ?> map ? map : Map.of();
        boolean hasLevel = false;
        long reachedAt = integer(session, "auth_time");
        for (StepUp.Level level : EnumSet.range(stepUp.acr(), StepUp.Level.AAL3)) {
            hasLevel |= level.code().equals(claims.get("acr"));
            reachedAt = Math.max(reachedAt, times.get(level.code()) instanceof Long seconds ? seconds : 0);
        }
        // Without factors, auth_time is only the start of the session.
        boolean hasFactor = claims.get("amr") instanceof List<?> methods && !methods.isEmpty();
        Duration age = Duration.ofMillis(nowMs).minusSeconds(reachedAt);
        return hasLevel && (stepUp.maxAge() == null || hasFactor && age.compareTo(stepUp.maxAge()) <= 0);
    }

    /** Describes a requirement and the login that didn't meet it. */
    public static String explainStepUp(Session session, StepUp stepUp) {
        String age = stepUp.maxAge() == null ? "" : " within the last " + stepUp.maxAge().toSeconds() + " seconds";
        return "%s: the session has the level %s and the methods %s, but needs %s".formatted(
                Reason.REAUTHENTICATION_REQUIRED.description(), session.claims().getOrDefault("acr", "none"),
                session.claims().getOrDefault("amr", List.of()), stepUp.acr().code() + age);
    }

    /** Returns an integer claim, or 0 if an optional claim is missing or has another type. */
    public static long integer(Session session, String name) {
        Object value = session.claims().get(name);
        return JsonObject.isInteger(value) ? (Long) value : 0;
    }
}

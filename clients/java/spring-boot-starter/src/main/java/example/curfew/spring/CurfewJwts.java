package example.curfew.spring;

import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.StepUp;
import example.curfew.Verifier;
import java.time.Instant;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import org.springframework.security.authentication.InsufficientAuthenticationException;
import org.springframework.security.oauth2.jwt.Jwt;

/** Converts between sessions and Spring's {@code Jwt}. A subclass would not work, because Spring may copy the JWT. */
public final class CurfewJwts {
    private static final List<String> TIMESTAMPS = List.of("iat", "exp", "nbf");

    private CurfewJwts() {}

    /** Returns the session of a JWT that the starter has accepted, for use with {@code Verifier.watch}. */
    public static Session session(Jwt jwt) {
        var claims = new LinkedHashMap<String, Object>(jwt.getClaims());
        for (String name : TIMESTAMPS) {
            claims.computeIfPresent(name, (_, value) -> jwt.getClaimAsInstant(name).getEpochSecond());
        }
        return new Session(jwt.getHeaders(), Collections.unmodifiableMap(claims));
    }

    /** Calls {@link Verifier#require}. If it fails, Spring Security responds with a step-up challenge (RFC 9470). */
    public static void require(Verifier verifier, Jwt jwt, StepUp stepUp) {
        try {
            verifier.require(session(jwt), stepUp);
        } catch (RejectedException error) {
            throw new InsufficientAuthenticationException(error.getMessage(), error);
        }
    }

    /** Gives the registered claims the types that Spring's own decoders produce. */
    static Jwt toJwt(String token, Session session) {
        var claims = new LinkedHashMap<String, Object>(session.claims());
        for (String name : TIMESTAMPS) {
            claims.computeIfPresent(name, (_, seconds) -> Instant.ofEpochSecond((Long) seconds));
        }
        claims.computeIfPresent("aud", (_, value) -> value instanceof String ? List.of(value) : value);
        return new Jwt(token, (Instant) claims.get("iat"), session.expiresAt(), session.header(), claims);
    }
}

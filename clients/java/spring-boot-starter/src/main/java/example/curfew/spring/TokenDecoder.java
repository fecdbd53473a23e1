package example.curfew.spring;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.Verifier;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.http.HttpStatus;
import org.springframework.security.oauth2.core.OAuth2AuthenticationException;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.core.OAuth2TokenValidatorResult;
import org.springframework.security.oauth2.jwt.BadJwtException;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtValidationException;
import org.springframework.security.oauth2.server.resource.BearerTokenError;

/** Translates the verifier's results for Spring Security, on both web stacks and for gRPC. */
record TokenDecoder(Verifier verifier, List<OAuth2TokenValidator<Jwt>> validators, Set<String> acceptedHeaders) {
    TokenDecoder(Verifier verifier, List<OAuth2TokenValidator<Jwt>> validators) {
        this(verifier, validators, ConcurrentHashMap.newKeySet());
    }

    Jwt decode(String token) {
        Jwt jwt = verify(token);
        for (OAuth2TokenValidator<Jwt> validator : validators) {
            OAuth2TokenValidatorResult result = validator.validate(jwt);
            if (result.hasErrors()) {
                throw new JwtValidationException("an application validator rejected the JWT", result.getErrors());
            }
        }
        acceptedHeaders.add(header(token));
        return jwt;
    }

    /**
     * Distinguishes Curfew's JWTs from other credentials by their header, of which each signing key has one. Verifying
     * the JWT again would not work, because its key may have just been withdrawn.
     */
    boolean mayHaveAccepted(String token) {
        return acceptedHeaders.contains(header(token));
    }

    private static String header(String token) {
        return token.substring(0, token.indexOf('.') + 1);
    }

    private Jwt verify(String token) {
        try {
            return CurfewJwts.toJwt(token, verifier.verify(token));
        } catch (RejectedException error) {
            Reason reason = error.reason();
            if (reason != Reason.VERIFIER_STALE) {
                throw new BadJwtException(reason.code(), error);
            }
            // Spring can turn any JwtException into a 401, but its entry points honor a BearerTokenError's status.
            var stale = new BearerTokenError(reason.code(), HttpStatus.SERVICE_UNAVAILABLE, reason.description(), null);
            throw new OAuth2AuthenticationException(stale, error);
        }
    }
}

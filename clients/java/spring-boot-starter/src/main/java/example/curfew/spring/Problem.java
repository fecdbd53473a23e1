package example.curfew.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.StepUp;
import example.curfew.internal.json.JsonWriter;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.BiConsumer;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.http.HttpStatus;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.oauth2.core.OAuth2AuthenticationException;

/** The response to a failed authentication: a problem document (RFC 9457) and its headers. */
record Problem(Reason reason, String detail, String requirement) {
    private static final String CHALLENGE = "Bearer realm=\"curfew\"";

    static Problem of(AuthenticationException failure) {
        if (NestedExceptionUtils.getRootCause(failure) instanceof RejectedException rejected) {
            String requirement = rejected.stepUp().map(Problem::parameters).orElse("");
            return new Problem(rejected.reason(), rejected.getMessage(), requirement);
        }
        Reason reason = failure instanceof OAuth2AuthenticationException ? Reason.TOKEN_INVALID : Reason.TOKEN_MISSING;
        return new Problem(reason, reason.description(), "");
    }

    private static String parameters(StepUp stepUp) {
        String maxAge = stepUp.maxAge() == null ? "" : ", max_age=\"" + stepUp.maxAge().toSeconds() + "\"";
        return ", acr_values=\"" + stepUp.acr().code() + "\"" + maxAge;
    }

    HttpStatus status() {
        return HttpStatus.valueOf(reason.httpStatus());
    }

    void writeHeaders(BiConsumer<String, String> header) {
        header.accept("Content-Type", "application/problem+json");
        header.accept("Cache-Control", "no-store");
        switch (reason) {
            case VERIFIER_STALE -> header.accept("Retry-After", "1");
            case TOKEN_MISSING -> header.accept("WWW-Authenticate", CHALLENGE);
            case REAUTHENTICATION_REQUIRED -> header.accept("WWW-Authenticate",
                    CHALLENGE + ", error=\"insufficient_user_authentication\"" + requirement);
            default -> header.accept("WWW-Authenticate",
                    CHALLENGE + ", error=\"invalid_token\", error_description=\"" + reason.code() + "\"");
        }
    }

    byte[] body() {
        Map<String, Object> fields = Map.of(
                "title", status().getReasonPhrase(), "status", status().value(), "code", reason.code(),
                "detail", detail);
        return JsonWriter.write(new TreeMap<>(fields)).getBytes(UTF_8);
    }
}

package example.curfew.spring;

import example.curfew.grpc.CurfewInterceptor;
import io.grpc.Metadata;
import io.grpc.ServerCall;
import io.grpc.ServerCallHandler;
import io.grpc.ServerInterceptor;
import java.util.HashSet;
import java.util.Set;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.oauth2.jwt.Jwt;

/** Ends gRPC calls with their sessions. It runs after Spring Security, which decides whether a call needs a JWT. */
final class GrpcStreamGuard implements ServerInterceptor {
    private static final Metadata.Key<String> AUTHORIZATION =
            Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

    private final TokenDecoder decoder;
    private final CurfewInterceptor interceptor;

    GrpcStreamGuard(TokenDecoder decoder) {
        this.decoder = decoder;
        interceptor = new CurfewInterceptor(decoder.verifier());
    }

    @Override
    public <Q, R> ServerCall.Listener<Q> interceptCall(
            ServerCall<Q, R> call, Metadata headers, ServerCallHandler<Q, R> next) {
        var credentials = new Metadata();
        presentedTokens(headers).stream().filter(decoder::mayHaveAccepted)
                .forEach(token -> credentials.put(AUTHORIZATION, "Bearer " + token));
        return credentials.containsKey(AUTHORIZATION)
                ? interceptor.interceptCall(call, credentials, (watched, _) -> next.startCall(watched, headers))
                : next.startCall(call, headers);
    }

    /** Uses two sources, because a custom converter can drop the JWT and a custom extractor can read other metadata. */
    private static Set<String> presentedTokens(Metadata headers) {
        var tokens = new HashSet<String>();
        Authentication user = SecurityContextHolder.getContext().getAuthentication();
        if (user != null && user.getCredentials() instanceof Jwt jwt) {
            tokens.add(jwt.getTokenValue());
        }
        if (headers.containsKey(AUTHORIZATION)) {
            for (String value : headers.getAll(AUTHORIZATION)) {
                tokens.add(value.replaceFirst("(?i)^bearer", "").strip());
            }
        }
        return tokens;
    }
}

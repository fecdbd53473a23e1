package example.curfew.spring;

import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.web.server.ServerAuthenticationEntryPoint;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/** Responds to a failed authentication with a problem document, in a reactive application. */
public final class CurfewServerEntryPoint implements ServerAuthenticationEntryPoint {
    @Override
    public Mono<Void> commence(ServerWebExchange exchange, AuthenticationException failure) {
        return Mono.defer(() -> {
            Problem problem = Problem.of(failure);
            ServerHttpResponse response = exchange.getResponse();
            response.setStatusCode(problem.status());
            problem.writeHeaders(response.getHeaders()::set);
            return response.writeWith(Mono.just(response.bufferFactory().wrap(problem.body())));
        });
    }
}

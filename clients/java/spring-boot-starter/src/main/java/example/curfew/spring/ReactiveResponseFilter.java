package example.curfew.spring;

import example.curfew.Verifier;
import java.util.ArrayList;
import org.springframework.core.Ordered;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** Adds the {@code Vary} header and ends streams with their sessions, in a reactive application. */
record ReactiveResponseFilter(Verifier verifier) implements WebFilter, Ordered {
    @Override
    public int getOrder() {
        return ResponseRules.FILTER_ORDER;
    }

    @Override
    public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
        var response = new WatchedReactiveResponse(exchange.getResponse(), verifier);
        response.beforeCommit(() -> Mono.fromRunnable(() -> {
            // Replace the list of values, because a handler may have supplied an immutable one.
            var names = new ArrayList<>(response.getHeaders().getVary());
            names.add(ResponseRules.VARY);
            response.getHeaders().setVary(names);
        }));
        return chain.filter(exchange.mutate().response(response).build())
                .contextWrite(context -> context.put(WatchedReactiveResponse.class, response));
    }
}

package example.curfew.spring;

import org.springframework.security.config.Customizer;
import org.springframework.security.config.web.server.SecurityWebFiltersOrder;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.oauth2.server.resource.web.server.authentication.ServerBearerTokenAuthenticationConverter;
import org.springframework.security.web.server.context.NoOpServerSecurityContextRepository;
import org.springframework.security.web.server.util.matcher.ServerWebExchangeMatcher;
import org.springframework.security.web.server.util.matcher.ServerWebExchangeMatchers;
import org.springframework.web.cors.reactive.PreFlightRequestHandler;
import org.springframework.web.cors.reactive.PreFlightRequestWebFilter;

/** The WebFlux equivalent of {@link CurfewSecurity}. */
public final class CurfewServerSecurity {
    private final ReactiveJwtDecoder decoder;
    private final CurfewServerEntryPoint errors;
    private final PreFlightRequestHandler preflights;

    CurfewServerSecurity(
            ReactiveJwtDecoder decoder, CurfewServerEntryPoint errors, PreFlightRequestHandler preflights) {
        this.decoder = decoder;
        this.errors = errors;
        this.preflights = preflights;
    }

    /** See {@link CurfewSecurity#configure}. */
    public ServerHttpSecurity configure(ServerHttpSecurity http, String... publicPaths) {
        if (publicPaths.length > 0) {
            makePublic(http, ServerWebExchangeMatchers.pathMatchers(publicPaths));
        }
        return http.authorizeExchange(Customizer.withDefaults())
                // Respond to preflights here instead of permitting them, so that they can't reach later filters.
                .addFilterAfter(new PreFlightRequestWebFilter(preflights), SecurityWebFiltersOrder.CORS)
                .securityContextRepository(NoOpServerSecurityContextRepository.getInstance())
                .requestCache(cache -> cache.disable())
                .csrf(csrf -> csrf.disable())
                .logout(logout -> logout.disable())
                .oauth2ResourceServer(
                        server -> server.jwt(jwt -> jwt.jwtDecoder(decoder)).authenticationEntryPoint(errors));
    }

    private static void makePublic(ServerHttpSecurity http, ServerWebExchangeMatcher matcher) {
        var tokens = new ServerBearerTokenAuthenticationConverter();
        http.authorizeExchange(exchanges -> exchanges.matchers(matcher).permitAll())
                .oauth2ResourceServer(server -> server.bearerTokenConverter(exchange -> matcher.matches(exchange)
                        .filter(result -> !result.isMatch())
                        .flatMap(result -> tokens.convert(exchange))));
    }
}

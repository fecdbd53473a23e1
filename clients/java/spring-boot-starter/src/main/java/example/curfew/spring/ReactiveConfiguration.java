package example.curfew.spring;

import example.curfew.Verifier;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.web.server.SecurityWebFilterChain;
import org.springframework.security.web.server.context.NoOpServerSecurityContextRepository;

/** The beans for a reactive application. */
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
class ReactiveConfiguration {
    @Bean
    ReactiveJwtDecoder curfewJwtDecoder(TokenDecoder decoder) {
        return new ReactiveDecoder(decoder);
    }

    @Bean
    CurfewServerEntryPoint curfewEntryPoint() {
        return new CurfewServerEntryPoint();
    }

    @Bean
    ReactiveResponseFilter curfewResponseFilter(Verifier verifier) {
        return new ReactiveResponseFilter(verifier);
    }

    /** Requires a JWT for every request. CSRF protection is unnecessary because no cookie is accepted. */
    @Bean
    @ConditionalOnMissingBean
    SecurityWebFilterChain curfewFilterChain(ServerHttpSecurity http,
            @Qualifier("curfewJwtDecoder") ReactiveJwtDecoder decoder, CurfewServerEntryPoint errors) {
        return http.authorizeExchange(exchanges -> exchanges.anyExchange().authenticated())
                .securityContextRepository(NoOpServerSecurityContextRepository.getInstance())
                .requestCache(cache -> cache.disable())
                .csrf(csrf -> csrf.disable())
                .logout(logout -> logout.disable())
                .oauth2ResourceServer(
                        server -> server.jwt(jwt -> jwt.jwtDecoder(decoder)).authenticationEntryPoint(errors))
                .build();
    }
}

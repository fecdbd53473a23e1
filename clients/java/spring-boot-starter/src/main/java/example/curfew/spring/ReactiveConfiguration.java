package example.curfew.spring;

import example.curfew.Verifier;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.web.server.SecurityWebFilterChain;
import org.springframework.web.cors.reactive.PreFlightRequestHandler;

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

    @Bean
    CurfewServerSecurity curfewSecurityDefaults(@Qualifier("curfewJwtDecoder") ReactiveJwtDecoder decoder,
            CurfewServerEntryPoint errors, ObjectProvider<PreFlightRequestHandler> dispatcher) {
        return new CurfewServerSecurity(decoder, errors, exchange -> dispatcher.getObject().handlePreFlight(exchange));
    }

    @Bean
    @ConditionalOnMissingBean
    SecurityWebFilterChain curfewFilterChain(ServerHttpSecurity http, CurfewServerSecurity curfew) {
        return curfew.configure(http).authorizeExchange(exchanges -> exchanges.anyExchange().authenticated()).build();
    }
}

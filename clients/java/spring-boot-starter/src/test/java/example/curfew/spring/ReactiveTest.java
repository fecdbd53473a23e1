package example.curfew.spring;

import org.junit.jupiter.api.Test;
import org.springframework.boot.WebApplicationType;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.oauth2.jwt.NimbusReactiveJwtDecoder;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.web.server.SecurityWebFilterChain;
import reactor.core.publisher.Mono;

class ReactiveTest extends StarterContract {
    static class CustomChain {
        @Bean
        SecurityWebFilterChain api(ServerHttpSecurity http) {
            return http.authorizeExchange(exchanges -> exchanges.anyExchange().authenticated())
                    .oauth2ResourceServer(server -> server.jwt(jwt -> jwt.jwtAuthenticationConverter(
                            token -> Mono.just(new TestingAuthenticationToken(token.getSubject(), "", "USER")))))
                    .build();
        }
    }

    @Import(Logout.class)
    static class ChainWithDefaults {
        @Bean
        SecurityWebFilterChain api(ServerHttpSecurity http, CurfewServerSecurity curfew) {
            return curfew.configure(http, "/open/**")
                    .authorizeExchange(exchanges -> exchanges.pathMatchers("/me", "/logout").authenticated())
                    .build();
        }
    }

    static class InlineDecoder {
        @Bean
        SecurityWebFilterChain api(ServerHttpSecurity http) {
            return http.oauth2ResourceServer(server -> server.jwt(jwt -> jwt.jwkSetUri(UNUSED_URL))).build();
        }
    }

    static class DecoderBean {
        @Bean
        ReactiveJwtDecoder nimbus() {
            return NimbusReactiveJwtDecoder.withJwkSetUri(UNUSED_URL).build();
        }
    }

    @Override
    WebApplicationType stack() {
        return WebApplicationType.REACTIVE;
    }

    @Override
    Class<?> customChain() {
        return CustomChain.class;
    }

    @Override
    Class<?> chainWithDefaults() {
        return ChainWithDefaults.class;
    }

    @Test
    void otherDecodersPreventStartup() {
        expectStartupFailure("nimbus", DecoderBean.class);
        expectStartupFailure("NimbusReactiveJwtDecoder", InlineDecoder.class);
    }
}

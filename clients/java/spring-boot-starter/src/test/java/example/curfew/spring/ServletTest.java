package example.curfew.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import example.curfew.testing.FakeVerifier;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.junit.jupiter.api.Test;
import org.springframework.boot.WebApplicationType;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.jwt.NimbusJwtDecoder;
import org.springframework.security.oauth2.server.resource.authentication.JwtIssuerAuthenticationManagerResolver;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;

class ServletTest extends StarterContract {
    static class CustomChain {
        @Bean
        SecurityFilterChain api(HttpSecurity http) throws Exception {
            return http.authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
                    .oauth2ResourceServer(server -> server.jwt(jwt -> jwt.jwtAuthenticationConverter(
                            token -> new TestingAuthenticationToken(token.getSubject(), "", "USER"))))
                    .build();
        }
    }

    @Import(Logout.class)
    static class ChainWithDefaults {
        @Bean
        SecurityFilterChain api(HttpSecurity http, CurfewSecurity curfew) throws Exception {
            return curfew.configure(http, "/open/**")
                    .authorizeHttpRequests(requests -> requests.requestMatchers("/me", "/logout").authenticated())
                    .build();
        }
    }

    static class CustomCorsFilter {
        @Bean
        Filter corsFilter() {
            return (request, response, chain) -> chain.doFilter(request, response);
        }
    }

    static class InlineDecoder {
        @Bean
        SecurityFilterChain api(HttpSecurity http) throws Exception {
            return http.oauth2ResourceServer(server -> server.jwt(jwt -> jwt.jwkSetUri(UNUSED_URL))).build();
        }
    }

    static class IssuerResolver {
        @Bean
        SecurityFilterChain api(HttpSecurity http) throws Exception {
            return http.oauth2ResourceServer(server -> server.authenticationManagerResolver(
                    JwtIssuerAuthenticationManagerResolver.fromTrustedIssuers(UNUSED_URL))).build();
        }
    }

    static class DecoderBean {
        @Bean
        JwtDecoder nimbus() {
            return NimbusJwtDecoder.withJwkSetUri(UNUSED_URL).build();
        }
    }

    @RestController
    record Streams(FakeVerifier verifier) {
        @GetMapping("/emitter")
        SseEmitter emitter() throws IOException {
            var emitter = new SseEmitter(0L);
            emitter.send("event");
            return emitter;
        }

        @GetMapping("/blocking")
        void blocking(@AuthenticationPrincipal Jwt jwt, HttpServletResponse response) throws IOException {
            response.setContentType("text/event-stream");
            response.getWriter().append("before").flush();
            verifier.revoke(jwt.getTokenValue());
            response.getWriter().append("after").flush();
        }
    }

    @Override
    WebApplicationType stack() {
        return WebApplicationType.SERVLET;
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
    void customCorsFilterDoesNotPreventStartup() throws Exception {
        start(CustomCorsFilter.class);
        expect(200, request("/me", verifier.login("ada")));
    }

    @Test
    void otherDecodersPreventStartup() {
        expectStartupFailure("nimbus", DecoderBean.class);
        expectStartupFailure("NimbusJwtDecoder", InlineDecoder.class, "spring.main.lazy-initialization=true");
        expectStartupFailure("JwtIssuerAuthenticationManagerResolver", IssuerResolver.class);
    }

    @Test
    void excludingTheCheckAllowsASecondDecoder() throws Exception {
        start(DecoderBean.class, "spring.autoconfigure.exclude=" + CurfewDecoderCheck.class.getName());
        expect(200, request("/me", verifier.login("ada")));
    }

    @Test
    void emittersAndBlockingHandlersStopAtTheRevocation() throws Exception {
        start(Streams.class);
        expectStreamToEnd("/emitter", verifier::revoke);
        assertEquals("before", expect(200, request("/blocking", verifier.login("ada"))).body());
    }
}

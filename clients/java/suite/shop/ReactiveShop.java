package shop;

import example.curfew.spring.CurfewServerSecurity;
import java.time.Duration;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.web.server.SecurityWebFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.cors.reactive.CorsConfigurationSource;
import reactor.core.publisher.Flux;

/** The WebFlux application for clients/suite. The starter alone ends its streams. */
@SpringBootApplication(proxyBeanMethods = false)
@RestController
public class ReactiveShop {
    public static void main(String[] arguments) {
        SpringApplication.run(ReactiveShop.class, arguments);
    }

    @Bean
    SecurityWebFilterChain api(ServerHttpSecurity http, CurfewServerSecurity curfew) {
        return curfew.configure(http, "/public", "/login")
                .authorizeExchange(exchanges -> exchanges
                        .pathMatchers("/hello").permitAll()
                        .anyExchange().authenticated())
                .build();
    }

    @Bean
    CorsConfigurationSource corsConfigurationSource() {
        return request -> Routes.corsRules();
    }

    @GetMapping(path = "/events", produces = "text/event-stream")
    Flux<String> events(@AuthenticationPrincipal Jwt jwt) {
        return Flux.interval(Duration.ofMillis(100)).onBackpressureDrop().map(tick -> jwt.getClaimAsString("role"));
    }
}

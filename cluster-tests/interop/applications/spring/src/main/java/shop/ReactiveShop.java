package shop;

import static org.springframework.security.config.Customizer.withDefaults;

import java.security.Principal;
import java.util.List;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.Environment;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.core.userdetails.ReactiveUserDetailsService;
import org.springframework.security.web.server.SecurityWebFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.reactive.function.client.WebClient;
import org.springframework.web.server.WebSession;
import reactor.core.publisher.Mono;

@Configuration
@Profile("reactive")
class ReactiveShop {
    @Bean
    SecurityWebFilterChain security(ServerHttpSecurity http, Environment environment) {
        if (environment.matchesProfiles("provider")) {
            http.oauth2Login(withDefaults());
        }
        return http.authorizeExchange(pages -> pages.anyExchange().authenticated()).formLogin(withDefaults()).build();
    }

    @Bean
    ReactiveUserDetailsService customers(@Value("${shop.password}") String password) {
        return name -> Mono.just(Shop.customer(name, password));
    }

    @RestController
    @Profile("reactive")
    static class Pages {
        @Value("${shop.warehouse}")
        private String warehouse;

        @GetMapping("/me")
        String me(Principal user) {
            return user.getName();
        }

        @GetMapping("/items/{item}")
        Mono<String> item(@PathVariable String item, WebSession session) {
            return WebClient.create(warehouse).get().uri("/{item}", item).retrieve().bodyToMono(String.class)
                    .doOnNext(stock -> session.getAttributes().put(Shop.VIEWED + item, stock));
        }

        @GetMapping("/viewed")
        List<String> viewed(WebSession session) {
            return Shop.viewedItems(session.getAttributes().keySet());
        }
    }
}

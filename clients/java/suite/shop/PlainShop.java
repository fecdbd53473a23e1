package shop;

import java.security.Principal;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.core.annotation.Order;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A resource server without Curfew's libraries, for clients/suite/issuer.py. */
@SpringBootApplication(proxyBeanMethods = false)
@RestController
public class PlainShop {
    public static void main(String[] arguments) {
        SpringApplication.run(PlainShop.class, arguments);
    }

    @Bean
    @Order(1)
    SecurityFilterChain introspection(HttpSecurity http) throws Exception {
        return http.securityMatcher("/introspected")
                .authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
                .oauth2ResourceServer(server -> server.opaqueToken(Customizer.withDefaults()))
                .build();
    }

    @Bean
    SecurityFilterChain signatures(HttpSecurity http) throws Exception {
        return http.authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
                .oauth2ResourceServer(server -> server.jwt(Customizer.withDefaults()))
                .build();
    }

    @GetMapping({"/verified", "/introspected"})
    String user(Principal user) {
        return user.getName();
    }
}

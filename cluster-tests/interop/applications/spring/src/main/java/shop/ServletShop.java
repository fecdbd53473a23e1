package shop;

import static org.springframework.security.config.Customizer.withDefaults;

import jakarta.servlet.http.HttpSession;
import java.security.Principal;
import java.util.Collections;
import java.util.List;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.Environment;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.session.security.web.authentication.SpringSessionRememberMeServices;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;

@Configuration
@Profile("!reactive")
class ServletShop {
    @Bean
    SecurityFilterChain security(HttpSecurity http, Environment environment) throws Exception {
        if (environment.matchesProfiles("provider")) {
            http.oauth2Login(withDefaults());
        }
        if (environment.matchesProfiles("remember-session")) {
            http.rememberMe(remember -> remember.rememberMeServices(new SpringSessionRememberMeServices()));
        }
        // Don't copy this variant: its cookie logs the user back in after a revocation.
        if (environment.matchesProfiles("remember-cookie")) {
            http.rememberMe(withDefaults());
        }
        return http.authorizeHttpRequests(pages -> pages.requestMatchers("/error").permitAll()
                        .anyRequest().authenticated())
                .formLogin(withDefaults())
                .build();
    }

    @Bean
    UserDetailsService customers(@Value("${shop.password}") String password) {
        return name -> Shop.customer(name, password);
    }

    @RestController
    @Profile("!reactive")
    static class Pages {
        @Value("${shop.warehouse}")
        private String warehouse;

        @GetMapping("/me")
        String me(Principal user) {
            return user.getName();
        }

        @GetMapping("/items/{item}")
        String item(@PathVariable String item, HttpSession session) {
            String stock = new RestTemplate().getForObject(warehouse + "/{item}", String.class, item);
            session.setAttribute(Shop.VIEWED + item, stock);
            return stock;
        }

        @GetMapping("/viewed")
        List<String> viewed(HttpSession session) {
            return Shop.viewedItems(Collections.list(session.getAttributeNames()));
        }
    }
}

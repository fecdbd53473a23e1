package shop;

import static org.springframework.security.config.Customizer.withDefaults;

import jakarta.servlet.http.HttpSession;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.http.HttpStatus;
import org.springframework.security.authentication.event.InteractiveAuthenticationSuccessEvent;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.HttpStatusEntryPoint;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Spring Security with the session starter. clients/suite/keep_your_login.py describes the routes and the accounts. */
@SpringBootApplication
@RestController
public class Shop {
    record Account(String name, String org, String role) {
        static Account find(String name) {
            return new Account(name, name.substring(0, name.length() - 1), "admin");
        }
    }

    @Autowired HttpSession session;

    @EventListener
    void describeLogin(InteractiveAuthenticationSuccessEvent event) {
        var user = Account.find(event.getAuthentication().getName());
        var field = Map.of("user_id", user.name(), "login_id", UUID.randomUUID(),
                "tags", List.of("org:" + user.org()), "claims", Map.of("org", user.org(), "role", user.role()));
        session.setAttribute("curfew", JsonMapper.shared().writeValueAsString(field));
    }

    String serviceJwt() {
        return RestClient.create(System.getenv("CURFEW_URL").split(",")[0]).post().uri("/v1/sessions/authenticate")
                .header("Authorization", "Bearer " + System.getenv("CURFEW_API_KEY"))
                .body(Map.of("session_token", "spring:session:sessions:" + session.getId()))
                .retrieve().body(JsonNode.class).required("session_jwt").asString();
    }

    @GetMapping("/jwt")
    String jwt() {
        return serviceJwt();
    }

    @Bean
    SecurityFilterChain security(HttpSecurity http) {
        return http.authorizeHttpRequests(pages -> pages.requestMatchers("/jwt").authenticated().anyRequest().permitAll())
                .exceptionHandling(errors -> errors.authenticationEntryPoint(new HttpStatusEntryPoint(HttpStatus.UNAUTHORIZED)))
                .csrf(csrf -> csrf.disable())
                .formLogin(withDefaults())
                .build();
    }

    @Bean
    UserDetailsService customers() {
        return name -> User.withUsername(name).password("{noop}password").roles("CUSTOMER").build();
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }
}

package shop;

import example.curfew.spring.CurfewSecurity;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.cors.CorsConfigurationSource;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;

/** The Spring MVC application for clients/suite. The starter alone ends its streams. */
@SpringBootApplication(proxyBeanMethods = false)
@RestController
public class ServletShop {
    private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();

    public static void main(String[] arguments) {
        SpringApplication.run(ServletShop.class, arguments);
    }

    @Bean
    SecurityFilterChain api(HttpSecurity http, CurfewSecurity curfew) throws Exception {
        return curfew.configure(http, "/public", "/login")
                .authorizeHttpRequests(requests -> requests
                        .requestMatchers("/hello").permitAll()
                        .anyRequest().authenticated())
                .build();
    }

    @Bean
    CorsConfigurationSource corsConfigurationSource() {
        return request -> Routes.corsRules();
    }

    @GetMapping("/events")
    SseEmitter events(@AuthenticationPrincipal Jwt jwt) {
        var emitter = new SseEmitter(0L);
        timer.scheduleAtFixedRate(() -> {
            try {
                emitter.send(jwt.getClaimAsString("role"));
            } catch (IOException error) {
                throw new UncheckedIOException(error); // This cancels the task.
            }
        }, 0, 100, TimeUnit.MILLISECONDS);
        return emitter;
    }
}

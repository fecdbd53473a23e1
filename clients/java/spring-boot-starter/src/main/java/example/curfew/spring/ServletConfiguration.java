package example.curfew.spring;

import example.curfew.Verifier;
import jakarta.servlet.DispatcherType;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.config.http.SessionCreationPolicy;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.web.SecurityFilterChain;

/** The beans for a servlet application. */
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
class ServletConfiguration {
    @Bean
    JwtDecoder curfewJwtDecoder(TokenDecoder decoder) {
        return new ServletDecoder(decoder);
    }

    @Bean
    CurfewEntryPoint curfewEntryPoint() {
        return new CurfewEntryPoint();
    }

    @Bean
    ServletResponseFilter curfewResponseFilter(Verifier verifier) {
        return new ServletResponseFilter(verifier);
    }

    /** Requires a JWT for every request. CSRF protection is unnecessary because no cookie is accepted. */
    @Bean
    @ConditionalOnMissingBean
    SecurityFilterChain curfewFilterChain(
            HttpSecurity http, @Qualifier("curfewJwtDecoder") JwtDecoder decoder, CurfewEntryPoint errors)
            throws Exception {
        return http.authorizeHttpRequests(requests -> requests
                        .dispatcherTypeMatchers(DispatcherType.ERROR).permitAll()
                        .anyRequest().authenticated())
                .sessionManagement(sessions -> sessions.sessionCreationPolicy(SessionCreationPolicy.STATELESS))
                .csrf(csrf -> csrf.disable())
                .logout(logout -> logout.disable())
                .oauth2ResourceServer(
                        server -> server.jwt(jwt -> jwt.decoder(decoder)).authenticationEntryPoint(errors))
                .build();
    }
}

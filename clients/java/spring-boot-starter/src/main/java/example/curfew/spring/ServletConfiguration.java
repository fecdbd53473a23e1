package example.curfew.spring;

import example.curfew.Verifier;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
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

    @Bean
    CurfewSecurity curfewSecurityDefaults(
            ApplicationContext context, @Qualifier("curfewJwtDecoder") JwtDecoder decoder, CurfewEntryPoint errors) {
        return new CurfewSecurity(context, decoder, errors);
    }

    @Bean
    @ConditionalOnMissingBean
    SecurityFilterChain curfewFilterChain(HttpSecurity http, CurfewSecurity curfew) throws Exception {
        return curfew.configure(http).authorizeHttpRequests(requests -> requests.anyRequest().authenticated()).build();
    }
}

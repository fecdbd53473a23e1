package example.curfew.spring;

import example.curfew.Settings;
import example.curfew.Verifier;
import java.time.Duration;
import java.util.Locale;
import java.util.concurrent.TimeoutException;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.jwt.Jwt;

/** Starts a verifier and connects it to Spring Security. The ordering uses names because Boot 4 moved the classes. */
@AutoConfiguration(beforeName = {
    CurfewAutoConfiguration.BOOT_3 + "servlet.SecurityAutoConfiguration",
    CurfewAutoConfiguration.BOOT_3 + "reactive.ReactiveSecurityAutoConfiguration",
    CurfewAutoConfiguration.BOOT_3 + "oauth2.resource.servlet.OAuth2ResourceServerAutoConfiguration",
    CurfewAutoConfiguration.BOOT_3 + "oauth2.resource.reactive.ReactiveOAuth2ResourceServerAutoConfiguration",
    CurfewAutoConfiguration.BOOT_4 + "autoconfigure.web.servlet.ServletWebSecurityAutoConfiguration",
    CurfewAutoConfiguration.BOOT_4 + "autoconfigure.web.reactive.ReactiveWebSecurityAutoConfiguration",
    CurfewAutoConfiguration.BOOT_4_OAUTH + "servlet.OAuth2ResourceServerAutoConfiguration",
    CurfewAutoConfiguration.BOOT_4_OAUTH + "reactive.ReactiveOAuth2ResourceServerAutoConfiguration",
})
@Import({ServletConfiguration.class, ReactiveConfiguration.class})
public class CurfewAutoConfiguration {
    static final String BOOT_3 = "org.springframework.boot.autoconfigure.security.";
    static final String BOOT_4 = "org.springframework.boot.security.";
    static final String BOOT_4_OAUTH = BOOT_4 + "oauth2.server.resource.autoconfigure.";
    private static final System.Logger LOG = System.getLogger(CurfewAutoConfiguration.class.getName());
    private static final Duration STARTUP_WAIT = Duration.ofSeconds(10);

    @Bean
    @ConditionalOnMissingBean
    Verifier curfewVerifier(Environment environment) throws InterruptedException {
        Verifier verifier = Verifier.start(Settings.from(variable -> lookUp(environment, variable)));
        try {
            verifier.awaitReady(STARTUP_WAIT);
        } catch (TimeoutException error) {
            LOG.log(System.Logger.Level.WARNING, "{0}; JWTs get 503 until it connects", error.getMessage());
        } catch (InterruptedException | IllegalStateException error) {
            verifier.close();
            throw error;
        }
        return verifier;
    }

    @Bean
    TokenDecoder curfewTokenDecoder(Verifier verifier, ObjectProvider<OAuth2TokenValidator<Jwt>> validators) {
        return new TokenDecoder(verifier, validators.orderedStream().toList());
    }

    /** Reads a variable such as CURFEW_API_KEY, or its property form, curfew.api-key. A property may be a list. */
    static String lookUp(Environment environment, String variable) {
        String property = variable.toLowerCase(Locale.ROOT).replaceFirst("_", ".").replace('_', '-');
        return Binder.get(environment).bind(property, String[].class)
                .map(values -> String.join(",", values))
                .orElseGet(() -> environment.getProperty(variable));
    }
}

package example.curfew.spring;

import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.server.SecurityWebFilterChain;
import org.springframework.util.ClassUtils;

/**
 * Stops the application from starting if it would verify bearer tokens without checking revocations. Exclude this
 * auto-configuration only if the other decoder handles JWTs from a different issuer.
 */
@AutoConfiguration(after = CurfewAutoConfiguration.class)
public class CurfewDecoderCheck {
    private static final String PREFIX = "spring.security.oauth2.resourceserver.jwt.";
    private static final String GRPC_CHAIN =
            "org.springframework.grpc.server.security.AuthenticationProcessInterceptor";

    /** Checks properties and bean definitions early, before Spring reports two decoders as a mere ambiguity. */
    @Bean
    static BeanFactoryPostProcessor curfewDecoderBeanCheck(Environment environment) {
        return beans -> {
            for (String name : List.of("issuer-uri", "jwk-set-uri", "public-key-location", "audiences")) {
                if (Binder.get(environment).bind(PREFIX + name, String[].class).orElse(new String[0]).length > 0) {
                    throw failure("the property " + PREFIX + name);
                }
            }
            for (Class<?> type : List.of(JwtDecoder.class, ReactiveJwtDecoder.class)) {
                for (String name : beans.getBeanNamesForType(type, true, false)) {
                    if (!name.equals("curfewJwtDecoder") && !name.equals("curfewGrpcJwtDecoder")) {
                        throw failure("the bean " + name);
                    }
                }
            }
        };
    }

    /** Finds decoders that are not beans, such as the one that {@code jwkSetUri(...)} creates. */
    @Bean
    SmartInitializingSingleton curfewFilterChainCheck(ListableBeanFactory beans) {
        return () -> {
            var types = new ArrayList<Class<?>>(List.of(SecurityFilterChain.class, SecurityWebFilterChain.class));
            if (ClassUtils.isPresent(GRPC_CHAIN, null)) {
                types.add(ClassUtils.resolveClassName(GRPC_CHAIN, null));
            }
            for (Class<?> type : types) {
                beans.getBeansOfType(type).forEach((name, chain) -> DecoderSearch.find(chain).ifPresent(decoder -> {
                    throw failure("the " + decoder.getClass().getSimpleName() + " in the filter chain " + name);
                }));
            }
        };
    }

    private static IllegalStateException failure(String source) {
        return new IllegalStateException(source + " configures JWT decoding that ignores Curfew's revocations. "
                + "Remove it: the Curfew starter supplies the decoder and reads CURFEW_ISSUER and CURFEW_AUDIENCE. "
                + "To check additional claims, declare an OAuth2TokenValidator<Jwt> bean.");
    }
}

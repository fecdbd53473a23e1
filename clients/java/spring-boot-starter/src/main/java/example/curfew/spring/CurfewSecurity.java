package example.curfew.spring;

import jakarta.servlet.DispatcherType;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.context.ApplicationContext;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.config.http.SessionCreationPolicy;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.server.resource.web.BearerTokenResolver;
import org.springframework.security.oauth2.server.resource.web.DefaultBearerTokenResolver;
import org.springframework.security.web.servlet.util.matcher.PathPatternRequestMatcher;
import org.springframework.security.web.util.matcher.OrRequestMatcher;
import org.springframework.security.web.util.matcher.RequestMatcher;
import org.springframework.web.filter.CorsFilter;

/** Applies the starter's defaults to a servlet filter chain. Inject this bean where you declare your own chain. */
public final class CurfewSecurity {
    /** The names under which Spring Security looks for CORS rules. The last two depend on the Spring version. */
    private static final List<String> CORS_BEANS =
            List.of("corsConfigurationSource", "mvcHandlerMappingIntrospector", "mvcPreFlightRequestHandler");

    private final ApplicationContext context;
    private final JwtDecoder decoder;
    private final CurfewEntryPoint errors;

    CurfewSecurity(ApplicationContext context, JwtDecoder decoder, CurfewEntryPoint errors) {
        this.context = context;
        this.decoder = decoder;
        this.errors = errors;
    }

    /**
     * Configures stateless bearer authentication and the application's CORS rules. It disables Spring's logout
     * endpoint and CSRF protection, so the chain must not also accept cookies. Add your authorization rules afterward;
     * a request that matches no rule is denied.
     *
     * @param publicPaths path patterns that allow everyone and ignore the JWT, so that they work during an outage
     */
    public HttpSecurity configure(HttpSecurity http, String... publicPaths) throws Exception {
        if (supportsCors()) {
            http.cors(Customizer.withDefaults());
        }
        if (publicPaths.length > 0) {
            makePublic(http, publicPaths);
        }
        return http.authorizeHttpRequests(requests -> requests.dispatcherTypeMatchers(DispatcherType.ERROR).permitAll())
                .sessionManagement(sessions -> sessions.sessionCreationPolicy(SessionCreationPolicy.STATELESS))
                .csrf(csrf -> csrf.disable())
                .logout(logout -> logout.disable())
                .oauth2ResourceServer(
                        server -> server.jwt(jwt -> jwt.decoder(decoder)).authenticationEntryPoint(errors));
    }

    /** Enabling CORS prevents startup if there are no rules, or if a bean of another type is named corsFilter. */
    private boolean supportsCors() {
        return context.containsBean("corsFilter")
                ? context.isTypeMatch("corsFilter", CorsFilter.class)
                : CORS_BEANS.stream().anyMatch(context::containsBean);
    }

    private void makePublic(HttpSecurity http, String... paths) throws Exception {
        PathPatternRequestMatcher.Builder patterns = context.getBeanProvider(PathPatternRequestMatcher.Builder.class)
                .getIfUnique(PathPatternRequestMatcher::withDefaults);
        var matcher = new OrRequestMatcher(Stream.of(paths).<RequestMatcher>map(patterns::matcher).toList());
        BearerTokenResolver tokens =
                context.getBeanProvider(BearerTokenResolver.class).getIfAvailable(DefaultBearerTokenResolver::new);
        http.authorizeHttpRequests(requests -> requests.requestMatchers(matcher).permitAll())
                .oauth2ResourceServer(server -> server.bearerTokenResolver(
                        request -> matcher.matches(request) ? null : tokens.resolve(request)));
    }
}

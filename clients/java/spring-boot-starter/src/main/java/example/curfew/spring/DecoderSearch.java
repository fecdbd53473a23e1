package example.curfew.spring;

import java.lang.reflect.Modifier;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.AuthenticationManagerResolver;
import org.springframework.security.authentication.AuthenticationProvider;
import org.springframework.security.authentication.ReactiveAuthenticationManager;
import org.springframework.security.authentication.ReactiveAuthenticationManagerResolver;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.oauth2.server.resource.authentication.JwtIssuerAuthenticationManagerResolver;
import org.springframework.security.oauth2.server.resource.authentication.JwtIssuerReactiveAuthenticationManagerResolver;
import org.springframework.util.ReflectionUtils;

/**
 * Searches a filter chain for decoders other than Curfew's. Spring Security has no getters for them, so the search
 * follows fields by reflection. It does not depend on field names, which change between releases.
 */
final class DecoderSearch {
    private static final List<Class<?>> DECODERS = List.of(JwtDecoder.class, ReactiveJwtDecoder.class,
            JwtIssuerAuthenticationManagerResolver.class, JwtIssuerReactiveAuthenticationManagerResolver.class);
    private static final List<Class<?>> CURFEW_DECODERS =
            List.of(ServletDecoder.class, ReactiveDecoder.class, GrpcDecoder.class);
    private static final List<String> PACKAGES =
            List.of("org.springframework.security.", "org.springframework.grpc.server.security.");
    /** Application classes are searched only if they implement one of these interfaces. */
    private static final List<Class<?>> EXTENSION_POINTS = List.of(AuthenticationProvider.class,
            AuthenticationManager.class, AuthenticationManagerResolver.class,
            ReactiveAuthenticationManager.class, ReactiveAuthenticationManagerResolver.class);

    private DecoderSearch() {}

    static Optional<Object> find(Object chain) {
        Set<Object> visited = Collections.newSetFromMap(new IdentityHashMap<>());
        var pending = new ArrayDeque<>(List.of(chain));
        while (!pending.isEmpty()) {
            Object next = pending.remove();
            if (isAny(CURFEW_DECODERS, next) || !visited.add(next)) {
                continue;
            }
            if (isAny(DECODERS, next)) {
                return Optional.of(next);
            }
            references(next).stream().filter(Objects::nonNull).forEach(pending::add);
        }
        return Optional.empty();
    }

    private static Collection<?> references(Object owner) {
        if (owner instanceof Collection<?> items) {
            return items;
        } else if (owner instanceof Map<?, ?> map) {
            return map.values();
        }
        var values = new ArrayList<>();
        if (PACKAGES.stream().anyMatch(owner.getClass().getName()::startsWith) || isAny(EXTENSION_POINTS, owner)) {
            ReflectionUtils.doWithFields(owner.getClass(), field -> values.add(field.get(owner)),
                    field -> !Modifier.isStatic(field.getModifiers()) && field.trySetAccessible());
        }
        return values;
    }

    private static boolean isAny(List<Class<?>> types, Object value) {
        return types.stream().anyMatch(type -> type.isInstance(value));
    }
}

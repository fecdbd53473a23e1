package example.curfew.spring;

import example.curfew.RejectedException;
import example.curfew.grpc.CurfewInterceptor;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.grpc.server.GlobalServerInterceptor;
import org.springframework.grpc.server.GrpcServerFactory;
import org.springframework.grpc.server.exception.GrpcExceptionHandler;
import org.springframework.grpc.server.security.AuthenticationProcessInterceptor;
import org.springframework.security.oauth2.jwt.JwtDecoder;

/** Protects Spring's gRPC server. Exclude this auto-configuration only if you authenticate gRPC calls yourself. */
@AutoConfiguration(after = CurfewAutoConfiguration.class, beforeName = {
    "org.springframework.grpc.autoconfigure.server.security.OAuth2ResourceServerAutoConfiguration",
    "org.springframework.boot.grpc.server.autoconfigure.security.GrpcServerOAuth2ResourceServerAutoConfiguration",
})
@ConditionalOnClass(GrpcServerFactory.class)
@ConditionalOnBean(TokenDecoder.class)
public class CurfewGrpcAutoConfiguration {
    /** Spring authenticates gRPC calls only if a blocking decoder exists, regardless of the web stack. */
    @Bean
    @ConditionalOnMissingBean({JwtDecoder.class, CurfewInterceptor.class})
    JwtDecoder curfewGrpcJwtDecoder(TokenDecoder decoder) {
        return new GrpcDecoder(decoder);
    }

    @Bean
    @GlobalServerInterceptor
    @Order(Ordered.LOWEST_PRECEDENCE)
    GrpcStreamGuard curfewGrpcStreamGuard(TokenDecoder decoder) {
        return new GrpcStreamGuard(decoder);
    }

    /** Precedes Spring's handler, which drops the error code and reports an outage as UNAUTHENTICATED. */
    @Bean
    @Order(Ordered.HIGHEST_PRECEDENCE)
    GrpcExceptionHandler curfewGrpcExceptionHandler() {
        return error -> {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                if (cause instanceof RejectedException rejection) {
                    return CurfewInterceptor.status(rejection.reason(), rejection.getMessage()).asException();
                }
            }
            return null;
        };
    }

    /** Runs before the server opens its port. The servlet transport has no factory and uses the HTTP filter chain. */
    @Bean
    SmartInitializingSingleton curfewGrpcAuthenticationCheck(ListableBeanFactory beans) {
        return () -> {
            if (beans.getBeanNamesForType(GrpcServerFactory.class).length > 0 && !authenticatesCalls(beans)) {
                throw new IllegalStateException("The gRPC server would accept calls without a JWT. Declare an "
                        + "AuthenticationProcessInterceptor or CurfewInterceptor bean, and annotate it with "
                        + "@GlobalServerInterceptor.");
            }
        };
    }

    private static boolean authenticatesCalls(ListableBeanFactory beans) {
        return beans.getBeansWithAnnotation(GlobalServerInterceptor.class).values().stream().anyMatch(
                bean -> bean instanceof AuthenticationProcessInterceptor || bean instanceof CurfewInterceptor);
    }
}

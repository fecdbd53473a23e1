package example.curfew.session;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.data.redis.core.ReactiveRedisTemplate;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.session.FlushMode;
import org.springframework.session.ReactiveSessionRepository;
import org.springframework.session.SaveMode;
import org.springframework.session.SessionRepository;
import org.springframework.session.config.ReactiveSessionRepositoryCustomizer;
import org.springframework.session.config.SessionRepositoryCustomizer;
import org.springframework.session.data.redis.ReactiveRedisSessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.RedisHttpSessionConfiguration;
import org.springframework.session.data.redis.config.annotation.web.server.RedisWebSessionConfiguration;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** Creates the session repository. Spring Boot would do that only for an application that has its own Redis client. */
@Configuration(proxyBeanMethods = false)
class Repositories {
    private static final boolean IS_BOOT_3 = SpringBootVersion.getVersion().startsWith("3.");

    @Bean
    SmartInitializingSingleton curfewSessionCheck(ListableBeanFactory beans) {
        return () -> {
            Assert.state(IS_BOOT_3 || ClassUtils.isPresent(CurfewSessionAutoConfiguration.BOOT_4_SESSIONS, null),
                    "Spring Boot 4 ignores the cookie settings without spring-boot-session. Remove its exclusion.");
            Object curfew = beans.getBean("curfewConnectionFactory");
            for (Class<?> type : new Class<?>[] {SessionRepository.class, ReactiveSessionRepository.class}) {
                beans.getBeansOfType(type).forEach((name, repository) -> Assert.state(connection(repository) == curfew,
                        "Curfew can't revoke the sessions in the bean " + name + ". Remove its configuration."));
            }
        };
    }

    private static Object connection(Object repository) {
        return switch (repository) {
            case RedisSessionRepository redis when redis.getSessionRedisOperations()
                    instanceof RedisTemplate<?, ?> template -> template.getConnectionFactory();
            case ReactiveRedisSessionRepository redis when redis.getSessionRedisOperations()
                    instanceof ReactiveRedisTemplate<?, ?> template -> template.getConnectionFactory();
            default -> null;
        };
    }

    private static Duration timeout(Environment environment, String fallback) {
        String text = environment.getProperty("spring.session.timeout", environment.getProperty(fallback, "30m"));
        return DurationStyle.detectAndParse(text.strip(), ChronoUnit.SECONDS);
    }

    /** Spring Boot's properties for sessions in Redis. */
    record Properties(@DefaultValue("spring:session") String namespace, @DefaultValue("on-save") FlushMode flushMode,
            @DefaultValue("on-set-attribute") SaveMode saveMode, String repositoryType) {
        static Properties from(Environment environment) {
            String prefix = IS_BOOT_3 ? "spring.session.redis" : "spring.session.data.redis";
            Properties properties = Binder.get(environment).bindOrCreate(prefix, Properties.class);
            Assert.state(!"indexed".equalsIgnoreCase(properties.repositoryType),
                    "Curfew doesn't support the indexed repository, so remove `repository-type=indexed`.");
            return properties;
        }
    }

    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    @ConditionalOnMissingBean(SessionRepository.class)
    @Import(RedisHttpSessionConfiguration.class)
    static class Servlet {
        @Bean
        @Order(Ordered.HIGHEST_PRECEDENCE)
        SessionRepositoryCustomizer<RedisSessionRepository> curfewSessionProperties(Environment environment) {
            Properties properties = Properties.from(environment);
            return repository -> {
                repository.setDefaultMaxInactiveInterval(timeout(environment, "server.servlet.session.timeout"));
                repository.setRedisKeyNamespace(properties.namespace);
                repository.setFlushMode(properties.flushMode);
                repository.setSaveMode(properties.saveMode);
            };
        }
    }

    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
    @ConditionalOnMissingBean(ReactiveSessionRepository.class)
    @Import(RedisWebSessionConfiguration.class)
    static class Reactive {
        @Bean
        @Order(Ordered.HIGHEST_PRECEDENCE)
        ReactiveSessionRepositoryCustomizer<ReactiveRedisSessionRepository> curfewSessionProperties(
                Environment environment) {
            Properties properties = Properties.from(environment);
            return repository -> {
                repository.setDefaultMaxInactiveInterval(timeout(environment, "server.reactive.session.timeout"));
                repository.setRedisKeyNamespace(properties.namespace);
                repository.setSaveMode(properties.saveMode);
            };
        }
    }
}

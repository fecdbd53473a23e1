package example.curfew.session;

import static org.assertj.core.api.Assertions.assertThat;

import io.lettuce.core.resource.ClientResources;
import java.time.Duration;
import java.util.HashMap;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.runner.ReactiveWebApplicationContextRunner;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.session.FlushMode;
import org.springframework.session.MapSessionRepository;
import org.springframework.session.ReactiveMapSessionRepository;
import org.springframework.session.SaveMode;
import org.springframework.session.data.redis.ReactiveRedisSessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisHttpSession;
import org.springframework.session.web.http.CookieSerializer;

/** These applications never connect. clients/suite/spring.py tests the starter with real nodes. */
class ConfigurationTest {
    private static final String URL = "REDIS_URL=redis://:cfk_secret@127.0.0.1:22406";
    private static final String PREFIX =
            SpringBootVersion.getVersion().startsWith("3.") ? "spring.session.redis." : "spring.session.data.redis.";

    private final WebApplicationContextRunner servlet =
            new WebApplicationContextRunner().withUserConfiguration(Application.class).withPropertyValues(URL);
    private final ReactiveWebApplicationContextRunner reactive =
            new ReactiveWebApplicationContextRunner().withUserConfiguration(Application.class).withPropertyValues(URL);

    @EnableAutoConfiguration
    static class Application {}

    @EnableRedisHttpSession(maxInactiveIntervalInSeconds = 70)
    static class Annotated {}

    static class OwnRepository {
        @Bean
        RedisSessionRepository own(RedisConnectionFactory ownRedis) {
            var template = new RedisTemplate<String, Object>();
            template.setConnectionFactory(ownRedis);
            return new RedisSessionRepository(template);
        }
    }

    @Test
    void applicationKeepsItsOwnRedisClient() {
        servlet.withPropertyValues("spring.data.redis.url=redis://127.0.0.1:22379").run(context -> {
            var own = (LettuceConnectionFactory) context.getBean(StringRedisTemplate.class).getConnectionFactory();
            assertThat(own.getPort()).isEqualTo(22379);
            assertThat(own.getPassword()).isNull();
            assertThat(own.getClientResources()).extracting(ClientResources::nettyCustomizer)
                    .isNotInstanceOf(Failover.class);
            assertThat(curfew(context).getPort()).isEqualTo(22406);
        });
    }

    @Test
    void urlSelectsTheNodeAndDatabaseWithoutSentinels() {
        servlet.withPropertyValues("REDIS_URL=rediss://:cfk_secret@[::1]:22406/3").run(context ->
                assertThat(curfew(context)).extracting("hostName", "port", "database", "password", "useSsl")
                        .containsExactly("::1", 22406, 3, "cfk_secret", true));
    }

    @Test
    void servletSessionsFollowSpringBootProperties() {
        servlet.withPropertyValues("server.servlet.session.timeout=90",
                PREFIX + "namespace=shop", PREFIX + "flush-mode=immediate", PREFIX + "save-mode=always")
                .run(context -> {
                    assertThat(context.getBean(RedisSessionRepository.class))
                            .extracting("defaultMaxInactiveInterval", "keyNamespace", "flushMode", "saveMode")
                            .containsExactly(Duration.ofSeconds(90), "shop:", FlushMode.IMMEDIATE, SaveMode.ALWAYS);
                    assertThat(context).hasBean("sessionRepositoryFilterRegistration")
                            .hasSingleBean(CookieSerializer.class);
                });
    }

    @Test
    void reactiveSessionsFollowSpringBootProperties() {
        reactive.withPropertyValues("spring.session.timeout=2h", "server.reactive.session.timeout=90",
                PREFIX + "namespace=shop", PREFIX + "save-mode=always").run(context -> {
                    assertThat(context.getBean(ReactiveRedisSessionRepository.class))
                            .extracting("defaultMaxInactiveInterval", "namespace", "saveMode")
                            .containsExactly(Duration.ofHours(2), "shop:", SaveMode.ALWAYS);
                    assertThat(context.getBean("webSessionManager")).extracting("sessionStore.sessions")
                            .isInstanceOf(ReactiveRedisSessionRepository.class);
                });
    }

    @Test
    void annotationKeepsItsSettings() {
        new WebApplicationContextRunner().withUserConfiguration(Annotated.class, Application.class)
                .withPropertyValues(URL).run(context -> assertThat(context.getBean(RedisSessionRepository.class))
                        .extracting("defaultMaxInactiveInterval").isEqualTo(Duration.ofSeconds(70)));
    }

    @Test
    void repositoryOutsideCurfewStopsTheStartup() {
        servlet.withBean("memory", MapSessionRepository.class, () -> new MapSessionRepository(new HashMap<>()))
                .run(context -> assertThat(context).getFailure().hasMessageContaining("in the bean memory"));
        reactive.withBean("memory", ReactiveMapSessionRepository.class,
                () -> new ReactiveMapSessionRepository(new HashMap<>()))
                .run(context -> assertThat(context).getFailure().hasMessageContaining("in the bean memory"));
        new WebApplicationContextRunner().withUserConfiguration(OwnRepository.class, Application.class)
                .withPropertyValues(URL)
                .run(context -> assertThat(context).getFailure().hasMessageContaining("in the bean own"));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        REDIS_URL=                                       | REDIS_URL must look like
        REDIS_URL=redis://:secret@127.0.0.1:22379        | REDIS_URL must look like
        REDIS_URL=redis://:cfk_secret@127.0.0.1:22406/db | REDIS_URL must look like
        REDIS_URL=rediss://:cfk_secret@127.0.0.1:22406   | CURFEW_CA_FILE is not a file
        REDIS_SENTINELS=127.0.0.1:22407                  | requires REDIS_SENTINEL_NAME
        """)
    void invalidVariableStopsTheStartup(String variable, String problem) {
        servlet.withPropertyValues("CURFEW_CA_FILE=missing.pem", variable).run(context ->
                assertThat(context).getFailure().hasMessageContaining(problem).hasMessageNotContaining("secret"));
    }

    private static LettuceConnectionFactory curfew(ApplicationContext context) {
        return context.getBean("curfewConnectionFactory", LettuceConnectionFactory.class);
    }
}

package example.curfew.session;

import io.lettuce.core.resource.ClientResources;
import io.lettuce.core.resource.Delay;
import java.time.Duration;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.session.data.redis.config.annotation.SpringSessionRedisConnectionFactory;

/**
 * Stores Spring Session's sessions in Curfew. The client's beans aren't default candidates, so Spring Boot still
 * configures the application's own Redis client, and nothing else receives Curfew's connection.
 */
@AutoConfiguration(beforeName = {
    "org.springframework.boot.autoconfigure.session.SessionAutoConfiguration",
    CurfewSessionAutoConfiguration.BOOT_4_SESSIONS,
    "org.springframework.boot.session.data.redis.autoconfigure.SessionDataRedisAutoConfiguration",
    "org.springframework.boot.webflux.autoconfigure.WebFluxAutoConfiguration",
})
@ConditionalOnWebApplication
@Import(Repositories.class)
public class CurfewSessionAutoConfiguration {
    static final String BOOT_4_SESSIONS = "org.springframework.boot.session.autoconfigure.SessionAutoConfiguration";

    @Bean(defaultCandidate = false, destroyMethod = "shutdown")
    ClientResources curfewClientResources() {
        return ClientResources.builder()
                .reconnectDelay(Delay.constant(Duration.ofMillis(200)))
                .nettyCustomizer(new Failover())
                .build();
    }

    @Bean(defaultCandidate = false)
    @SpringSessionRedisConnectionFactory
    LettuceConnectionFactory curfewConnectionFactory(
            Environment environment, @Qualifier("curfewClientResources") ClientResources resources) {
        return Connections.create(name -> environment.getProperty(name, "").strip(), resources);
    }
}

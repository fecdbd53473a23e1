package shop;

import org.springframework.boot.web.embedded.netty.NettyReactiveWebServerFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.data.redis.serializer.GenericJackson2JsonRedisSerializer;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.http.converter.json.Jackson2ObjectMapperBuilder;
import org.springframework.security.jackson2.SecurityJackson2Modules;

/** The beans that depend on the Spring Boot version. These are for Spring Boot 3.5. */
@Configuration
class VersionSpecificBeans {
    /** Spring Boot would otherwise choose Tomcat, which is also on the classpath. */
    @Bean
    @Profile("reactive")
    NettyReactiveWebServerFactory server() {
        return new NettyReactiveWebServerFactory();
    }

    @Bean
    @Profile("jackson")
    RedisSerializer<Object> springSessionDefaultRedisSerializer() {
        var modules = SecurityJackson2Modules.getModules(getClass().getClassLoader());
        return new GenericJackson2JsonRedisSerializer(Jackson2ObjectMapperBuilder.json().modules(modules).build());
    }
}

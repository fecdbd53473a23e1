package shop;

import java.net.URL;
import org.springframework.boot.reactor.netty.NettyReactiveWebServerFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.data.redis.serializer.GenericJacksonJsonRedisSerializer;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.security.jackson.SecurityJacksonModules;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.jsontype.BasicPolymorphicTypeValidator;

/** The beans that depend on the Spring Boot version. These are for Spring Boot 4. */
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
        // The issuer claim of an ID token is stored as a URL.
        var allowedTypes = BasicPolymorphicTypeValidator.builder().allowIfSubType(URL.class);
        var modules = SecurityJacksonModules.getModules(getClass().getClassLoader(), allowedTypes);
        return new GenericJacksonJsonRedisSerializer(JsonMapper.builder().addModules(modules).build());
    }
}

package shop;

import java.util.Collection;
import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetails;

/**
 * A shop whose sessions are in Curfew; see docs/use/spring.md. The profiles are provider, jackson, reactive,
 * remember-session, remember-cookie, own-redis, without-starter, and jedis.
 */
@SpringBootApplication
public class Shop {
    static final String VIEWED = "viewed-";

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    /** Each name is a customer, and all have the same password. */
    static UserDetails customer(String name, String password) {
        return User.withUsername(name).password("{noop}" + password).roles("CUSTOMER").build();
    }

    static List<String> viewedItems(Collection<String> attributes) {
        return attributes.stream()
                .filter(name -> name.startsWith(VIEWED))
                .map(name -> name.substring(VIEWED.length()))
                .sorted()
                .toList();
    }
}

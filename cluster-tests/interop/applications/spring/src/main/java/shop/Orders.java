package shop;

import java.time.Duration;
import org.springframework.context.annotation.Profile;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Uses the application's own Redis server as a queue. */
@RestController
@Profile("own-redis")
class Orders {
    private final StringRedisTemplate redis;

    Orders(StringRedisTemplate redis) {
        this.redis = redis;
    }

    @GetMapping("/orders/next")
    String next() {
        return redis.opsForList().leftPop("orders", Duration.ofSeconds(30));
    }
}

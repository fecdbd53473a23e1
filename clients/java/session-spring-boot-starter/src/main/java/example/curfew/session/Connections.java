package example.curfew.session;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.SocketOptions;
import io.lettuce.core.SslOptions;
import io.lettuce.core.TimeoutOptions;
import io.lettuce.core.resource.ClientResources;
import java.io.File;
import java.time.Duration;
import java.util.function.UnaryOperator;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisNode;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.util.Assert;

/** Configures Lettuce from the variables that {@code curfew applications add} prints. */
final class Connections {
    /** Requires an API key, because Curfew couldn't revoke sessions that went to some other Redis server. */
    private static final Pattern URL = Pattern.compile(
            "redis(?<tls>s)?://:(?<key>cfk_[\\w-]+)@(?<address>[^/@]+:\\d+)(/(?<database>\\d{1,4}))?");
    private static final Duration CONNECT_TIMEOUT = Duration.ofMillis(500);
    /** Includes the time that a command waits for another node. */
    private static final Duration COMMAND_TIMEOUT = Duration.ofSeconds(10);

    private Connections() {}

    /** {@code variables} returns an empty string for a variable that is not set. Errors omit the API key. */
    static LettuceConnectionFactory create(UnaryOperator<String> variables, ClientResources resources) {
        Matcher url = URL.matcher(variables.apply("REDIS_URL"));
        Assert.state(url.matches(), "REDIS_URL must look like redis://:cfk_...@node-1:7406. Start the nodes with "
                + "--redis, run `curfew applications add NAME > NAME.env`, and use the variables in that file.");
        var options = ClientOptions.builder()
                .socketOptions(SocketOptions.builder().connectTimeout(CONNECT_TIMEOUT).build())
                .timeoutOptions(TimeoutOptions.enabled());
        var client = LettuceClientConfiguration.builder().clientResources(resources).commandTimeout(COMMAND_TIMEOUT);
        if (url.group("tls") != null) {
            client.useSsl();
            var ca = new File(variables.apply("CURFEW_CA_FILE"));
            if (!ca.getPath().isEmpty()) {
                Assert.state(ca.isFile(), "CURFEW_CA_FILE is not a file. Copy curfew-ca.pem to the working directory.");
                options.sslOptions(SslOptions.builder().trustManager(ca).build());
            }
        }
        return new LettuceConnectionFactory(nodes(url, variables), client.clientOptions(options.build()).build());
    }

    private static RedisConfiguration nodes(Matcher url, UnaryOperator<String> variables) {
        int database = url.group("database") == null ? 0 : Integer.parseInt(url.group("database"));
        String sentinels = variables.apply("REDIS_SENTINELS");
        if (sentinels.isEmpty()) {
            RedisNode address = RedisNode.fromString(url.group("address"));
            var node = new RedisStandaloneConfiguration(address.getHost(), address.getPort());
            node.setPassword(url.group("key"));
            node.setDatabase(database);
            return node;
        }
        String name = variables.apply("REDIS_SENTINEL_NAME");
        Assert.state(!name.isEmpty(), "REDIS_SENTINELS requires REDIS_SENTINEL_NAME. Copy both from NAME.env.");
        var nodes = new RedisSentinelConfiguration().master(name);
        for (String address : sentinels.split("[\\s,]+")) {
            nodes.addSentinel(RedisNode.fromString(address));
        }
        nodes.setPassword(url.group("key"));
        nodes.setDatabase(database);
        return nodes;
    }
}

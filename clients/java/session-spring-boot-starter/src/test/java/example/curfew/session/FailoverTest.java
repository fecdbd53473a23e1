package example.curfew.session;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.async.RedisAsyncCommands;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.protocol.ProtocolVersion;
import io.lettuce.core.resource.ClientResources;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Covers the failures that depend on the exact moment at which a node fails. */
class FailoverTest {
    private static final int TIMEOUT_MILLIS = 30_000;

    private final ClientResources resources = ClientResources.builder().nettyCustomizer(new Failover()).build();
    private final RedisClient client = RedisClient.create(resources);
    private ServerSocket server;

    @BeforeEach
    void listen() throws IOException {
        server = new ServerSocket(0, 5, InetAddress.getByName("127.0.0.1"));
        server.setSoTimeout(TIMEOUT_MILLIS);
        client.setOptions(ClientOptions.builder().protocolVersion(ProtocolVersion.RESP2).build());
    }

    @AfterEach
    void close() throws IOException {
        client.shutdown();
        resources.shutdown();
        server.close();
    }

    @Test
    void commandIsRetriedIfTheNodeHangsAfterAnEarlierResponse() throws Exception {
        var response = send(commands -> commands.get("a").thenCombine(commands.get("b"), String::concat));
        try (var hanging = new Node(server.accept())) {
            hanging.expectGet("a");
            hanging.expectGet("b");
            hanging.respond("first");
            try (var healthy = new Node(server.accept())) {
                healthy.expectGet("b");
                healthy.respond("-second");
                assertEquals("first-second", response.toCompletableFuture().get());
            }
        }
    }

    @Test
    void commandIsRetriedAfterAConnectionReset() throws Exception {
        var response = send(commands -> commands.get("a"));
        try (var crashing = new Node(server.accept())) {
            crashing.expectGet("a");
            crashing.socket.setSoLinger(true, 0);
        }
        try (var healthy = new Node(server.accept())) {
            healthy.expectGet("a");
            healthy.respond("value");
            assertEquals("value", response.toCompletableFuture().get());
        }
    }

    private CompletionStage<String> send(Function<RedisAsyncCommands<String, String>, CompletionStage<String>> work) {
        return client.connectAsync(StringCodec.UTF8, RedisURI.create("127.0.0.1", server.getLocalPort()))
                .thenCompose(connection -> work.apply(connection.async()));
    }

    private record Node(Socket socket, BufferedReader lines) implements AutoCloseable {
        Node(Socket socket) throws IOException {
            this(socket, new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8)));
            socket.setSoTimeout(TIMEOUT_MILLIS);
        }

        /** Acknowledges the handshake commands that precede it. */
        void expectGet(String key) throws IOException {
            List<String> command = read();
            while (!command.getFirst().equals("GET")) {
                respond("OK");
                command = read();
            }
            assertEquals(List.of("GET", key), command);
        }

        void respond(String value) throws IOException {
            socket.getOutputStream().write(("+" + value + "\r\n").getBytes(UTF_8));
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }

        private List<String> read() throws IOException {
            var arguments = new ArrayList<String>();
            for (int count = Integer.parseInt(lines.readLine().substring(1)); count > 0; count--) {
                lines.readLine();
                arguments.add(lines.readLine());
            }
            return arguments;
        }
    }
}

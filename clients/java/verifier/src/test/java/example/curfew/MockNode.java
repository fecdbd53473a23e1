package example.curfew;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.internal.json.JsonWriter;
import example.curfew.internal.time.SystemClock;
import example.curfew.internal.time.TimeSource;
import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Pattern;
import javax.net.ServerSocketFactory;

/** Serves the feed protocol over plain sockets, so that tests can stall responses and count open connections. */
final class MockNode implements Closeable {
    private static final Pattern NONCE = Pattern.compile("nonce(?:=|\":\")([\\w-]+)");

    /** The next request to each of these paths gets a body that never finishes. */
    final Set<String> stallOnce = ConcurrentHashMap.newKeySet();
    final Set<Socket> connections = ConcurrentHashMap.newKeySet();
    final AtomicLong acknowledged = new AtomicLong();
    final AtomicInteger streamsOpened = new AtomicInteger();
    volatile String streamQuery;
    volatile Issuer issuer;
    volatile int status = 200;
    volatile String apiKey = "key";

    private final ServerSocket server;
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final TimeSource clock = new SystemClock();
    private final List<String> revocations = new CopyOnWriteArrayList<>();
    private final List<String> events = new CopyOnWriteArrayList<>();
    private final CompletableFuture<Void> listener;
    private volatile int silentStreams;

    MockNode(Issuer issuer) throws IOException {
        this(issuer, ServerSocketFactory.getDefault());
    }

    MockNode(Issuer issuer, ServerSocketFactory sockets) throws IOException {
        this.issuer = issuer;
        server = sockets.createServerSocket(Integer.getInteger("test.port", 0), 50, InetAddress.getByName("127.0.0.1"));
        listener = CompletableFuture.runAsync(this::accept, threads);
    }

    String address() {
        return "127.0.0.1:" + server.getLocalPort();
    }

    Settings settings() {
        return new Settings().nodes("http://" + address()).apiKey("key").audience("shop");
    }

    /** Silences the open streams without closing them. */
    void silence() {
        silentStreams = streamsOpened.get();
    }

    void send(String name, String data) {
        events.add("event: " + name + "\ndata: " + data + "\n\n");
    }

    /** Adds a revocation to the list without streaming it. */
    synchronized String list(String scope, String field, String target) {
        Instant now = Instant.now();
        String json = JsonWriter.write(Map.of("index", revocations.size() + 1, "scope", scope, field, target,
                "at", now.toString(), "until", now.plusSeconds(3600).toString()));
        revocations.add(json);
        return json;
    }

    synchronized void revoke(String scope, String field, String target) {
        String json = list(scope, field, target);
        send("revocation", "{\"index\":%d,\"revocations\":[%s]}".formatted(revocations.size(), json));
        send("confirm", "{\"index\":%d}".formatted(revocations.size()));
    }

    @Override
    public void close() throws IOException {
        server.close();
        listener.join();
        for (Socket socket : connections) {
            socket.close();
        }
        threads.shutdownNow();
    }

    private void accept() {
        try {
            while (true) {
                Socket socket = server.accept();
                connections.add(socket);
                threads.submit(() -> {
                    try (socket) {
                        serve(socket);
                        return null;
                    } finally {
                        connections.remove(socket);
                    }
                });
            }
        } catch (IOException error) {
            assertTrue(server.isClosed(), error.toString());
        }
    }

    private void serve(Socket socket) throws IOException, InterruptedException {
        var input = new Scanner(socket.getInputStream(), UTF_8);
        String head = input.useDelimiter("\r\n\r\n").next();
        String body = head.startsWith("POST") ? input.findWithinHorizon("\\{[^}]*}", 0) : "";
        URI url = URI.create(head.split(" ")[1]);
        String nonce = NONCE.matcher(url + body).results().map(match -> match.group(1)).findFirst().orElse("");
        if (url.getPath().startsWith("/v1/") && head.lines().noneMatch(("Authorization: Bearer " + apiKey)::equals)) {
            write(socket, "HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
            return;
        }
        write(socket, "HTTP/1.1 " + status + " Status\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n");
        if (stallOnce.remove(url.getPath())) {
            writeChunk(socket, "{");
        } else if (url.getPath().endsWith("/stream")) {
            streamQuery = url.getQuery();
            stream(socket, nonce);
        } else {
            writeChunk(socket, respond(url, nonce, body));
            writeChunk(socket, "");
        }
        // Wait until the client closes the connection.
        socket.getInputStream().readAllBytes();
    }

    private synchronized String respond(URI url, String nonce, String body) throws IOException {
        if (url.getPath().endsWith("/jwks.json")) {
            return issuer.keys().toString();
        } else if (url.getPath().endsWith("/openid-configuration")) {
            return JsonWriter.write(Map.of("issuer", Issuer.URL));
        } else if (url.getPath().endsWith("/ack")) {
            acknowledged.set(Scenario.JSON.readTree(body).get("index").asLong());
            return message(nonce, "");
        }
        // The first page is empty, so that every test exercises pagination.
        String page = url.getQuery().contains("cursor=") ? revocations.toString() : "[],\"next_cursor\":\"a b\"";
        return message(nonce, ",\"position\":\"c.0\",\"revocations\":" + page);
    }

    private void stream(Socket socket, String nonce) throws IOException, InterruptedException {
        int number = streamsOpened.incrementAndGet();
        int earlierEvents = events.size();
        String hello = message(nonce, ",\"subscriber\":\"s\",\"cluster\":\"c\",\"heartbeat_ms\":20");
        writeChunk(socket, "id: c.0\nevent: hello\ndata: " + hello + "\n\n");
        int next = 0;
        while (number > silentStreams) {
            for (; next < events.size() && number > silentStreams; next++) {
                if (next >= earlierEvents || events.get(next).matches("(?s)event: (revocation|confirm).*")) {
                    writeChunk(socket, events.get(next));
                }
            }
            writeChunk(socket, "event: heartbeat\ndata: " + message("", "") + "\n\n");
            Thread.sleep(20);
        }
    }

    /** The lease is long, so that a slow machine never makes the verifier stale. */
    private String message(String nonce, String moreFields) {
        return """
                {"nonce":"%s","index":0,"fresh":true,"staleness_ms":0,"max_staleness_ms":600000,"boot":"b",\
                "t_ms":%d,"now":"%s"%s}""".formatted(nonce, clock.bootUs() / 1000, Instant.now(), moreFields);
    }

    private static void writeChunk(Socket socket, String ascii) throws IOException {
        write(socket, "%x\r\n%s\r\n".formatted(ascii.length(), ascii));
    }

    private static void write(Socket socket, String text) throws IOException {
        socket.getOutputStream().write(text.getBytes(UTF_8));
    }
}

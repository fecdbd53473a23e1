package example.curfew.internal.network;

import java.io.IOException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.security.cert.Certificate;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.ExecutorService;
import java.util.stream.Stream;
import javax.net.ssl.SSLException;

/** Opens exchanges with the current API key and CAs, and reloads them after a rejection. */
final class Transport {
    private final ExecutorService workers;
    private Credential<String> apiKey;
    private Credential<List<Certificate>> authorities;
    /** Null after {@link #close}. */
    private HttpClient http;

    private record Connector(HttpClient http, String apiKey) {}

    Transport(ResolvedSettings settings, ExecutorService workers) {
        this.workers = workers;
        this.apiKey = settings.apiKey();
        this.authorities = settings.authorities();
        this.http = newClient();
    }

    /** Returns an exchange whose response has status 200. Retries once if the credentials have changed. */
    Exchange open(HttpRequest.Builder request, boolean authenticated, long timeoutMs)
            throws IOException, InterruptedException {
        Connector used = connector();
        try {
            return send(used, request, authenticated, timeoutMs);
        } catch (IOException error) {
            reload(error);
            Connector current = connector();
            if (current.equals(used)) {
                throw error;
            }
            return send(current, request, authenticated, timeoutMs);
        }
    }

    synchronized void close() {
        replaceClient(null);
    }

    private Exchange send(Connector connector, HttpRequest.Builder request, boolean authenticated, long timeoutMs)
            throws IOException, InterruptedException {
        if (authenticated) {
            request.setHeader("Authorization", "Bearer " + connector.apiKey);
        }
        var exchange = new Exchange(connector.http, request.build(), workers);
        try {
            exchange.awaitHeaders(timeoutMs);
            return exchange;
        } catch (IOException | InterruptedException | RuntimeException | Error error) {
            exchange.close();
            throw error;
        }
    }

    private synchronized Connector connector() throws IOException {
        if (http == null) {
            throw new IOException("the verifier is closed");
        }
        return new Connector(http, apiKey.value());
    }

    /** If a file is unreadable or invalid, its previous value stays in use. */
    private synchronized void reload(IOException error) throws IOException {
        if (error instanceof StatusException status && status.isKeyRejected()) {
            apiKey = apiKey.reload(error);
        } else if (http != null && isTlsFailure(error)) {
            List<Certificate> previous = authorities.value();
            authorities = authorities.reload(error);
            if (!authorities.value().equals(previous)) {
                replaceClient(newClient());
            }
        }
    }

    private static boolean isTlsFailure(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).anyMatch(SSLException.class::isInstance);
    }

    private HttpClient newClient() {
        // With HTTP/2, a new stream could reuse the dead connection that it is meant to replace.
        return HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .followRedirects(HttpClient.Redirect.NEVER)
                .connectTimeout(Duration.ofMillis(NodeClient.TIMEOUT_MS))
                .sslContext(Trust.context(authorities.value()))
                .executor(workers)
                .build();
    }

    /** Closing a client waits for its requests, so it happens in the background. */
    private void replaceClient(HttpClient next) {
        if (http != null) {
            workers.execute(http::close);
        }
        http = next;
    }
}

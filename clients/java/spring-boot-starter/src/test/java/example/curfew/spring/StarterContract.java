package example.curfew.spring;

import static java.net.http.HttpRequest.BodyPublishers.noBody;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.StepUp;
import example.curfew.testing.FakeVerifier;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.oauth2.core.OAuth2Error;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.core.OAuth2TokenValidatorResult;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.web.bind.annotation.CrossOrigin;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RestController;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.publisher.Sinks;

/** The behavior that both web stacks must have, tested over HTTP. */
abstract class StarterContract {
    /** Never contacted, because the applications that use it must fail to start. */
    static final String UNUSED_URL = "https://issuer.invalid";

    static final String ORIGIN = "https://friend.example";

    final FakeVerifier verifier = new FakeVerifier();
    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private ConfigurableApplicationContext context;

    @EnableAutoConfiguration
    @RestController
    static class Application {
        final Semaphore canceledStreams = new Semaphore(0);
        final Sinks.Many<String> updates = Sinks.many().multicast().directBestEffort();

        @Bean
        OAuth2TokenValidator<Jwt> notBanned() {
            return jwt -> jwt.hasClaim("banned")
                    ? OAuth2TokenValidatorResult.failure(new OAuth2Error("invalid_token"))
                    : OAuth2TokenValidatorResult.success();
        }

        @CrossOrigin(ORIGIN)
        @RequestMapping("/me")
        String me(@AuthenticationPrincipal Jwt jwt, Authentication user) {
            boolean canRead = AuthorityUtils.authorityListToSet(user.getAuthorities()).contains("SCOPE_read");
            return CurfewJwts.session(jwt).userId() + " " + jwt.getAudience() + " " + canRead;
        }

        @GetMapping(path = "/idle", produces = "text/event-stream")
        Flux<String> idle() {
            return updates.asFlux().startWith("event").doOnCancel(canceledStreams::release);
        }

        @GetMapping(path = "/busy", produces = "text/event-stream")
        Flux<String> busy() {
            return Flux.interval(Duration.ofMillis(1)).onBackpressureDrop().map(tick -> "event")
                    .doOnCancel(canceledStreams::release);
        }
    }

    @RestController
    record Logout(FakeVerifier verifier) {
        @RequestMapping("/logout")
        Mono<String> logout(@AuthenticationPrincipal Jwt jwt) {
            verifier.revoke(jwt.getTokenValue());
            return Mono.just("goodbye").delayElement(Duration.ofMillis(50));
        }

        @PostMapping("/open/login")
        String login(@AuthenticationPrincipal Jwt jwt) {
            return jwt == null ? "anonymous" : jwt.getSubject();
        }
    }

    @RestController
    record Payments(FakeVerifier verifier) {
        @GetMapping("/pay")
        String pay(@AuthenticationPrincipal Jwt jwt) {
            CurfewJwts.require(verifier, jwt, new StepUp(StepUp.Level.AAL2, Duration.ofMinutes(5)));
            return "paid";
        }
    }

    abstract WebApplicationType stack();

    /** Returns a filter chain configuration that omits Curfew's entry point and uses a custom principal. */
    abstract Class<?> customChain();

    /** Returns a configuration that uses the starter's defaults, makes /open/** public, and omits /idle. */
    abstract Class<?> chainWithDefaults();

    @AfterEach
    void stop() {
        if (context != null) {
            context.close();
        }
    }

    @Test
    void dependencyAloneProtectsEveryEndpoint() throws Exception {
        start(Logout.class);
        String jwt = verifier.login("ada", Map.of("scope", "read"));
        assertEquals("ada [test] true", expect(200, request("/me", jwt)).body());
        HttpResponse<String> preflight = expect(200, request("/me", null).method("OPTIONS", noBody())
                .headers("Origin", ORIGIN, "Access-Control-Request-Method", "POST"));
        assertEquals(List.of(ORIGIN), preflight.headers().allValues("Access-Control-Allow-Origin"));
        assertEquals("", preflight.body());
        expectProblem(401, "token_missing", request("/me", null).method("OPTIONS", noBody()));
        expect(404, request("/unknown", jwt));
        expectProblem(401, "token_missing", request("/me", null).DELETE());
        expectProblem(401, "token_invalid", request("/me", "not a token"));
        expectProblem(401, "token_invalid", request("/me", verifier.login("eve", Map.of("banned", true))));

        verifier.setStale(true);
        HttpResponse<String> stale = expectProblem(503, "verifier_stale", request("/me", jwt));
        assertEquals(List.of("1"), stale.headers().allValues("Retry-After"));
        verifier.setStale(false);

        assertEquals("goodbye", expect(200, request("/logout", jwt)).body());
        expectProblem(401, "session_revoked", request("/me", jwt));
    }

    @Test
    void customChainStillReturns503AndEndsStreams() throws Exception {
        start(customChain());
        for (String path : List.of("/idle", "/busy")) {
            expectStreamToEnd(path, verifier::revoke);
            expectStreamToEnd(path, verifier::change);
            expectStreamToEnd(path, jwt -> verifier.advance(Duration.ofMinutes(5)));
            expectStreamToEnd(path, _ -> verifier.setStale(true));
            verifier.setStale(false);
            // As after a client disconnect, Spring MVC cancels an idle source only at its next item.
            Application application = context.getBean(Application.class);
            while (!application.canceledStreams.tryAcquire(4, 50, TimeUnit.MILLISECONDS)) {
                application.updates.tryEmitNext("late");
            }
        }
        http.send(request("/busy", verifier.login("ada")).build(), HttpResponse.BodyHandlers.ofInputStream())
                .body().close();
        while (verifier.openWatches() > 0) {
            Thread.sleep(10);
        }
        verifier.setStale(true);
        expect(503, request("/me", verifier.login("ada")));
    }

    @Test
    void defaultsLeavePostRoutesToTheApplicationAndKeepPublicPathsAvailable() throws Exception {
        start(chainWithDefaults());
        String jwt = verifier.login("ada");
        expectProblem(401, "token_missing", request("/me", null).header("Accept", "text/html"));
        expectProblem(401, "token_missing", request("/logout", null).POST(noBody()));
        expect(403, request("/idle", jwt));
        assertEquals("goodbye", expect(200, request("/logout", jwt).POST(noBody())).body());
        for (boolean stale : List.of(false, true)) {
            verifier.setStale(stale);
            expect(stale ? 503 : 401, request("/me", jwt));
            for (String token : Arrays.asList(null, jwt, verifier.login("bob"))) {
                assertEquals("anonymous", expect(200, request("/open/login", token).POST(noBody())).body());
                expect(404, request("/open/unknown", token));
            }
        }
    }

    @Test
    void weakLoginGetsAStepUpChallenge() throws Exception {
        start(Payments.class);
        String weak = verifier.login("ada", Map.of("acr", "aal1", "amr", List.of("pwd")));
        var rejected = expectProblem(401, "reauthentication_required", request("/pay", weak));
        assertTrue(rejected.body().contains("the level aal1 and the methods [pwd], but needs aal2"), rejected.body());
        assertEquals(List.of("Bearer realm=\"curfew\", error=\"insufficient_user_authentication\", "
                + "acr_values=\"aal2\", max_age=\"300\""), rejected.headers().allValues("WWW-Authenticate"));
        var claims = Map.of("acr", "aal2", "amr", List.of("mfa"), "auth_time", Instant.now().getEpochSecond());
        expect(200, request("/pay", verifier.login("ada", claims)));
    }

    @Test
    void issuerUriPreventsStartup() {
        expectStartupFailure("issuer-uri", Logout.class,
                "spring.security.oauth2.resourceserver.jwt.issuer-uri=" + UNUSED_URL);
    }

    void start(Class<?> configuration, String... properties) {
        context = new SpringApplicationBuilder(Application.class, configuration).web(stack())
                .properties("server.address=127.0.0.1", "server.port=${test.port:0}", "server.shutdown=immediate",
                        "spring.mvc.async.request-timeout=-1", "spring.grpc.server.enabled=false")
                .properties(properties)
                .initializers(starting -> starting.getBeanFactory().registerSingleton("verifier", verifier))
                .run();
    }

    void expectStartupFailure(String culprit, Class<?> configuration, String... properties) {
        String message = assertThrows(IllegalStateException.class, () -> start(configuration, properties)).getMessage();
        assertTrue(message.contains(culprit) && message.contains("ignores Curfew's revocations"), message);
    }

    void expectStreamToEnd(String path, Consumer<String> invalidate) throws Exception {
        String jwt = verifier.login("ada");
        try (var lines = http.send(request(path, jwt).build(), HttpResponse.BodyHandlers.ofLines()).body()) {
            Iterator<String> events = lines.map(line -> line.replace(" ", "")).iterator();
            assertEquals("data:event", events.next());
            invalidate.accept(jwt);
            CompletableFuture.runAsync(() -> events.forEachRemaining(
                    line -> assertTrue("data:event".startsWith(line), line))).get(1, TimeUnit.MINUTES);
        }
    }

    HttpRequest.Builder request(String path, String jwt) {
        String port = context.getEnvironment().getProperty("local.server.port");
        var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path));
        return jwt == null ? request : request.header("Authorization", "Bearer " + jwt);
    }

    HttpResponse<String> expect(int status, HttpRequest.Builder request) throws Exception {
        HttpResponse<String> response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
        assertEquals(status, response.statusCode(), response.body());
        return response;
    }

    private HttpResponse<String> expectProblem(int status, String code, HttpRequest.Builder request) throws Exception {
        HttpResponse<String> response = expect(status, request);
        assertTrue(response.body().contains("\"code\":\"" + code + "\""), response.body());
        assertEquals(status == 401, response.headers().firstValue("WWW-Authenticate").isPresent());
        assertEquals(List.of(), response.headers().allValues("Set-Cookie"));
        return response;
    }
}

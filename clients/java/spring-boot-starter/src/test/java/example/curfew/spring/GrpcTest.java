package example.curfew.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.curfew.Verifier;
import example.curfew.grpc.CurfewInterceptor;
import example.curfew.testing.FakeVerifier;
import io.grpc.BindableService;
import io.grpc.CallOptions;
import io.grpc.ClientInterceptors;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.ServerCalls;
import java.io.ByteArrayInputStream;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.grpc.server.GlobalServerInterceptor;
import org.springframework.grpc.server.lifecycle.GrpcServerLifecycle;
import org.springframework.grpc.server.security.AuthenticationProcessInterceptor;
import org.springframework.grpc.server.security.GrpcSecurity;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.oauth2.jwt.Jwt;

class GrpcTest {
    private final FakeVerifier verifier = new FakeVerifier();
    private ConfigurableApplicationContext context;
    private final List<ManagedChannel> channels = new ArrayList<>();
    private int port;

    static class Text implements MethodDescriptor.Marshaller<String> {
        @Override
        public InputStream stream(String text) {
            return new ByteArrayInputStream(text.getBytes(StandardCharsets.UTF_8));
        }

        @Override
        public String parse(InputStream input) {
            return new Scanner(input, StandardCharsets.UTF_8).next();
        }
    }

    /** Each method sends one message and leaves its stream open. */
    static class Shop implements BindableService {
        @Override
        public ServerServiceDefinition bindService() {
            return ServerServiceDefinition.builder("Shop")
                    .addMethod(method("Orders"), ServerCalls.asyncServerStreamingCall(
                            (request, responses) -> responses.onNext(CurfewInterceptor.session().userId())))
                    .addMethod(method("Prices"), ServerCalls.asyncServerStreamingCall(
                            (request, responses) -> responses.onNext("price")))
                    .build();
        }
    }

    static class Defaults {}

    static class CustomRules {
        @Bean
        @GlobalServerInterceptor
        AuthenticationProcessInterceptor rules(GrpcSecurity grpc) throws Exception {
            return grpc
                    .authorizeRequests(calls -> calls.methods("Shop/Prices").permitAll().allRequests().authenticated())
                    .oauth2ResourceServer(server -> server.jwt(jwt -> jwt.jwtAuthenticationConverter(
                            token -> new TestingAuthenticationToken(token.getSubject(), "", "USER"))))
                    .build();
        }
    }

    static class GlobalInterceptor {
        @Bean
        @GlobalServerInterceptor
        CurfewInterceptor interceptor(Verifier verifier) {
            return new CurfewInterceptor(verifier, "Shop/Prices");
        }
    }

    static class UnusedInterceptor {
        @Bean
        CurfewInterceptor interceptor(Verifier verifier) {
            return new CurfewInterceptor(verifier);
        }
    }

    static class InlineDecoder {
        @Bean
        @GlobalServerInterceptor
        AuthenticationProcessInterceptor rules(GrpcSecurity grpc) throws Exception {
            return grpc.authorizeRequests(calls -> calls.allRequests().authenticated())
                    .oauth2ResourceServer(server -> server.jwt(jwt -> jwt.decoder(
                            token -> Jwt.withTokenValue(token).header("alg", "ES256").subject("partner").build())))
                    .build();
        }
    }

    @AfterEach
    void stop() {
        channels.forEach(ManagedChannel::shutdownNow);
        if (context != null) {
            context.close();
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"none", "servlet", "reactive"})
    void dependencyAloneProtectsEveryCall(String stack) {
        start(Defaults.class, "spring.main.web-application-type=" + stack);
        expectProtection();
        expect(Status.Code.UNAUTHENTICATED, "", call("Prices", verifier.login("eve", Map.of("banned", true))));
        expect(Status.Code.UNAUTHENTICATED, "token_invalid", call("Prices", "a.b.c"));
        expect(Status.Code.UNAUTHENTICATED, "token_invalid",
                call("Prices", verifier.login("ada"), verifier.login("bob")));
    }

    @Test
    void servletTransportIsProtected() {
        start(Defaults.class, "spring.main.web-application-type=servlet", "spring.grpc.server.servlet.enabled=true",
                "server.http2.enabled=true");
        expectProtection();
    }

    @ParameterizedTest
    @ValueSource(classes = {CustomRules.class, GlobalInterceptor.class})
    void applicationCanMakeMethodsPublic(Class<?> configuration) {
        start(configuration);
        assertEquals("price", call("Prices").next());
        expectProtection();
    }

    @Test
    void unprotectedServerPreventsStartup() {
        expectStartupFailure("without a JWT", UnusedInterceptor.class);
        expectStartupFailure("ignores Curfew's revocations", InlineDecoder.class);
    }

    @Test
    void excludingTheCheckAllowsAnotherIssuer() {
        start(InlineDecoder.class, "spring.autoconfigure.exclude=" + CurfewDecoderCheck.class.getName());
        assertEquals("price", call("Prices", "a.b.c").next());
    }

    private void expectProtection() {
        expect(Status.Code.UNAUTHENTICATED, "", call("Orders"));
        String jwt = verifier.login("ada");
        Iterator<String> stream = call("Orders", jwt);
        assertEquals("ada", stream.next());

        verifier.setStale(true);
        expect(Status.Code.UNAVAILABLE, "verifier_stale", call("Orders", jwt));
        expect(Status.Code.UNAVAILABLE, "verifier_stale", stream);
        verifier.setStale(false);

        stream = call("Orders", jwt);
        assertEquals("ada", stream.next());
        verifier.revoke(jwt);
        expect(Status.Code.UNAUTHENTICATED, "session_revoked", stream);
        expect(Status.Code.UNAUTHENTICATED, "session_revoked", call("Orders", jwt));
    }

    private void expectStartupFailure(String problem, Class<?> configuration) {
        String message = assertThrows(IllegalStateException.class,
                () -> start(configuration, "spring.main.lazy-initialization=true")).getMessage();
        assertTrue(message.contains(problem), message);
    }

    private void start(Class<?> configuration, String... properties) {
        // Boot 3's address includes the port, but Boot 4's does not.
        String host = SpringBootVersion.getVersion().startsWith("3.") ? "host" : "address";
        context = new SpringApplicationBuilder(StarterContract.Application.class, Shop.class, configuration)
                .properties("spring.main.web-application-type=none", "server.address=127.0.0.1", "server.port=0",
                        "server.shutdown=immediate", "spring.grpc.server." + host + "=127.0.0.1",
                        "spring.grpc.server.port=0", "spring.grpc.server.servlet.enabled=false")
                .properties(properties)
                .initializers(starting -> starting.getBeanFactory().registerSingleton("verifier", verifier))
                .run();
        port = context.getEnvironment().getRequiredProperty("spring.grpc.server.servlet.enabled", Boolean.class)
                ? context.getEnvironment().getRequiredProperty("local.server.port", Integer.class)
                : context.getBean(GrpcServerLifecycle.class).getPort();
    }

    private Iterator<String> call(String name, String... jwts) {
        // Tomcat closes a connection that carries several tiny or reset streams, so each call gets its own.
        ManagedChannel channel = ManagedChannelBuilder.forAddress("127.0.0.1", port).usePlaintext().build();
        channels.add(channel);
        var headers = new Metadata();
        for (String jwt : jwts) {
            headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + jwt);
        }
        return ClientCalls.blockingServerStreamingCall(
                ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(headers)),
                method(name), CallOptions.DEFAULT.withDeadlineAfter(2, TimeUnit.MINUTES), "request");
    }

    private static void expect(Status.Code code, String reason, Iterator<String> responses) {
        StatusRuntimeException error = assertThrows(StatusRuntimeException.class, responses::next);
        assertEquals(code, error.getStatus().getCode(), error.getMessage());
        assertTrue(error.getMessage().contains(reason), error.getMessage());
    }

    private static MethodDescriptor<String, String> method(String name) {
        return MethodDescriptor.newBuilder(new Text(), new Text()).setFullMethodName("Shop/" + name)
                .setType(MethodDescriptor.MethodType.SERVER_STREAMING).build();
    }
}

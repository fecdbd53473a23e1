package example.curfew.slices;

import static org.springframework.security.test.web.reactive.server.SecurityMockServerConfigurers.mockJwt;

import example.curfew.spring.AutoConfigureFakeVerifier;
import example.curfew.testing.FakeVerifier;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.webflux.test.autoconfigure.WebFluxTest;
import org.springframework.test.web.reactive.server.WebTestClient;

@WebFluxTest(properties = "spring.test.webtestclient.timeout=2m")
@AutoConfigureFakeVerifier
class FluxSliceTest {
    @Test
    void enforcesRevocations(@Autowired WebTestClient client, @Autowired FakeVerifier verifier) {
        var request = client.post().uri("/me").header("Authorization", "Bearer " + verifier.login("ada"));
        request.exchange().expectBody(String.class).isEqualTo("ada");
        verifier.revokeUser("ada");
        request.exchange().expectStatus().isUnauthorized().expectHeader().contentType("application/problem+json");
    }

    @Test
    void acceptsSpringsMockJwt(@Autowired WebTestClient client) {
        client.mutateWith(mockJwt()).post().uri("/me").exchange().expectBody(String.class).isEqualTo("user");
    }
}

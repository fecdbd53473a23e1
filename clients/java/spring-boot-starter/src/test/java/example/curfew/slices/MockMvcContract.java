package example.curfew.slices;

import static org.springframework.security.test.web.servlet.request.SecurityMockMvcRequestPostProcessors.jwt;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.content;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.status;

import example.curfew.spring.AutoConfigureFakeVerifier;
import example.curfew.testing.FakeVerifier;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.test.web.servlet.MockMvc;

@AutoConfigureFakeVerifier
abstract class MockMvcContract {
    @Test
    void enforcesRevocations(@Autowired MockMvc mvc, @Autowired FakeVerifier verifier) throws Exception {
        var request = post("/me").header("Authorization", "Bearer " + verifier.login("ada"));
        mvc.perform(request).andExpect(content().string("ada"));
        verifier.revokeUser("ada");
        mvc.perform(request).andExpect(status().isUnauthorized());
        mvc.perform(post("/me")).andExpect(content().contentType("application/problem+json"));
    }

    @Test
    void acceptsSpringsMockJwt(@Autowired MockMvc mvc) throws Exception {
        mvc.perform(post("/me").with(jwt())).andExpect(content().string("user"));
    }
}

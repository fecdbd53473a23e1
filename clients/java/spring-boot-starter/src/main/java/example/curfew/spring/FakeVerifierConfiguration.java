package example.curfew.spring;

import example.curfew.testing.FakeVerifier;
import org.springframework.boot.autoconfigure.AutoConfigureBefore;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Primary;

/** Loaded only by {@link AutoConfigureFakeVerifier}. It isn't a component, so scanning can't enable it by accident. */
@AutoConfigureBefore(CurfewAutoConfiguration.class)
class FakeVerifierConfiguration {
    @Bean
    @Primary
    FakeVerifier curfewFakeVerifier() {
        return new FakeVerifier();
    }
}

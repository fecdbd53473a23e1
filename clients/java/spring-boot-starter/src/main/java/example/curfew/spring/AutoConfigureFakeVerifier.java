package example.curfew.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;

/**
 * Loads the starter with a {@link example.curfew.testing.FakeVerifier} bean instead of connecting to a cluster. Add it
 * to a {@code @WebMvcTest}, {@code @WebFluxTest}, or {@code @SpringBootTest} class.
 */
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@ImportAutoConfiguration({FakeVerifierConfiguration.class, CurfewAutoConfiguration.class})
public @interface AutoConfigureFakeVerifier {}

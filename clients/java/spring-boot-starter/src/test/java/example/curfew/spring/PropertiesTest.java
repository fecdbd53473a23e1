package example.curfew.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.core.env.AbstractEnvironment;
import org.springframework.core.env.MapPropertySource;

class PropertiesTest {
    @Test
    void settingsComeFromPropertiesListsOrAnImportedEnvironmentFile() {
        var environment = new AbstractEnvironment() {};
        environment.getPropertySources().addFirst(new MapPropertySource("test", Map.of(
                "curfew.url[0]", "a", "curfew.url[1]", "b", "curfew.api-key", "key", "CURFEW_CA_FILE", "ca.pem")));
        assertEquals("a,b", CurfewAutoConfiguration.lookUp(environment, "CURFEW_URL"));
        assertEquals("key", CurfewAutoConfiguration.lookUp(environment, "CURFEW_API_KEY"));
        assertEquals("ca.pem", CurfewAutoConfiguration.lookUp(environment, "CURFEW_CA_FILE"));
        assertNull(CurfewAutoConfiguration.lookUp(environment, "CURFEW_ISSUER"));
    }
}

package example.curfew;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import java.io.IOException;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import tools.jackson.databind.JsonNode;

class VectorsTest {
    @TestFactory
    Stream<DynamicTest> whole() throws IOException {
        return tests(Integer.MAX_VALUE);
    }

    @TestFactory
    Stream<DynamicTest> byteByByte() throws IOException {
        return tests(1);
    }

    private static Stream<DynamicTest> tests(int chunkBytes) throws IOException {
        return DynamicTest.stream(Scenario.vectors().stream(), vector -> vector.get("name").asString(), vector -> {
            var scenario = new Scenario(vector, chunkBytes);
            int number = 0;
            for (JsonNode step : vector.get("steps")) {
                assertDoesNotThrow(() -> scenario.run(step), vector.get("name") + ", step " + number++);
            }
        });
    }
}

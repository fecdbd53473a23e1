package example.curfew.slices;

import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.webmvc.test.autoconfigure.AutoConfigureMockMvc;

@SpringBootTest("spring.grpc.server.enabled=false")
@AutoConfigureMockMvc
class FullContextTest extends MockMvcContract {}

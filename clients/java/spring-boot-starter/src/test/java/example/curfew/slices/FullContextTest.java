package example.curfew.slices;

import org.springframework.boot.test.autoconfigure.web.servlet.AutoConfigureMockMvc;
import org.springframework.boot.test.context.SpringBootTest;

@SpringBootTest("spring.grpc.server.enabled=false")
@AutoConfigureMockMvc
class FullContextTest extends MockMvcContract {}

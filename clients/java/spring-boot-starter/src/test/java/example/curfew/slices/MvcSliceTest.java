package example.curfew.slices;

import org.springframework.boot.test.autoconfigure.web.servlet.WebMvcTest;

@WebMvcTest
class MvcSliceTest extends MockMvcContract {}

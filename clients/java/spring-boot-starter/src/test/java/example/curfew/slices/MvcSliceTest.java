package example.curfew.slices;

import org.springframework.boot.webmvc.test.autoconfigure.WebMvcTest;

@WebMvcTest
class MvcSliceTest extends MockMvcContract {}

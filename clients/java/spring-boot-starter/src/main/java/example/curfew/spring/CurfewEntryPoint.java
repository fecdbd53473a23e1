package example.curfew.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.web.AuthenticationEntryPoint;

/** Responds to a failed authentication with a problem document, in a servlet application. */
public final class CurfewEntryPoint implements AuthenticationEntryPoint {
    @Override
    public void commence(HttpServletRequest request, HttpServletResponse response, AuthenticationException failure)
            throws IOException {
        Problem problem = Problem.of(failure);
        // sendError would dispatch to the protected error page, which turns a 503 into a 401.
        response.setStatus(problem.status().value());
        problem.writeHeaders(response::setHeader);
        response.getOutputStream().write(problem.body());
    }
}

package example.curfew.spring;

import example.curfew.Session;
import example.curfew.Verifier;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.springframework.core.Ordered;
import org.springframework.web.filter.OncePerRequestFilter;

/** Adds the {@code Vary} header and ends streams with their sessions, in a servlet application. */
final class ServletResponseFilter extends OncePerRequestFilter implements Ordered {
    private static final ThreadLocal<ServletStreamGuard> CURRENT = new ThreadLocal<>();

    private final Verifier verifier;

    ServletResponseFilter(Verifier verifier) {
        this.verifier = verifier;
    }

    /** Associates a session with the request that this thread is handling, if any. */
    static void attach(Session session) {
        ServletStreamGuard guard = CURRENT.get();
        if (guard != null) {
            guard.attach(session);
        }
    }

    @Override
    public int getOrder() {
        return ResponseRules.FILTER_ORDER;
    }

    @Override
    protected void doFilterInternal(HttpServletRequest request, HttpServletResponse response, FilterChain chain)
            throws ServletException, IOException {
        response.addHeader("Vary", ResponseRules.VARY);
        var guard = new ServletStreamGuard(verifier, request, response);
        CURRENT.set(guard);
        try {
            chain.doFilter(request, new WatchedServletResponse(response, guard));
        } finally {
            CURRENT.remove();
            if (request.isAsyncStarted()) {
                guard.continueAsync(request.getAsyncContext());
            } else {
                guard.finish();
            }
        }
    }
}

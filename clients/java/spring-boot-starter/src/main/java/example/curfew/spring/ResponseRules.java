package example.curfew.spring;

import org.springframework.util.StringUtils;

/** The response handling that both web stacks share. */
final class ResponseRules {
    /**
     * Just before Spring Security, so that the decoder can attach the session to the response. Reading it from the
     * {@code Authentication} instead would fail for applications that convert the JWT to their own principal.
     */
    static final int FILTER_ORDER = -101;
    static final String VARY = "Cookie, Authorization";

    private ResponseRules() {}

    /** Only Server-Sent Events end automatically, because any other truncated body could look complete. */
    static boolean isStream(String type) {
        return StringUtils.startsWithIgnoreCase(type, "text/event-stream");
    }
}

package example.curfew;

import java.io.Serializable;
import java.time.Duration;
import java.util.Locale;
import java.util.Objects;

/**
 * How strong and how recent a login must be. See {@link Verifier#require}.
 *
 * @param acr the lowest acceptable level
 * @param maxAge how recently the user must have reached that level, or null for no limit
 */
public record StepUp(Level acr, Duration maxAge) implements Serializable {
    /** An assurance level. The cluster's policy defines which factors reach each level. */
    public enum Level {
        AAL1, AAL2, AAL3;

        /** Returns the level as it appears in the {@code acr} claim. */
        public String code() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    public StepUp {
        Objects.requireNonNull(acr, "acr");
        if (maxAge != null && maxAge.isNegative()) {
            throw new IllegalArgumentException("maxAge must not be negative");
        }
    }

    /** Requires a level, no matter when the user reached it. */
    public StepUp(Level acr) {
        this(acr, null);
    }
}

package example.curfew;

import java.util.Optional;

/** Reports that a JWT was not accepted. The message never contains any part of the JWT. */
public final class RejectedException extends Exception {
    private final Reason reason;
    private final StepUp stepUp;

    public RejectedException(Reason reason) {
        this(reason, reason.description());
    }

    public RejectedException(Reason reason, String message) {
        this(reason, message, null);
    }

    public RejectedException(StepUp stepUp, String message) {
        this(Reason.REAUTHENTICATION_REQUIRED, message, stepUp);
    }

    private RejectedException(Reason reason, String message, StepUp stepUp) {
        // Any client can cause a rejection, so avoid the cost of a stack trace.
        super(message, null, false, false);
        this.reason = reason;
        this.stepUp = stepUp;
    }

    public Reason reason() {
        return reason;
    }

    /** Returns the requirement that the login didn't meet, if that is the reason. */
    public Optional<StepUp> stepUp() {
        return Optional.ofNullable(stepUp);
    }
}

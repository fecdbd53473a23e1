package example.curfew;

/** Reports that a JWT was not accepted. The message never contains any part of the JWT. */
public final class RejectedException extends Exception {
    private final Reason reason;

    public RejectedException(Reason reason) {
        this(reason, reason.description());
    }

    public RejectedException(Reason reason, String message) {
        // Any client can cause a rejection, so avoid the cost of a stack trace.
        super(message, null, false, false);
        this.reason = reason;
    }

    public Reason reason() {
        return reason;
    }
}

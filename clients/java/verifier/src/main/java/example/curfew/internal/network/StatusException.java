package example.curfew.internal.network;

import java.io.IOException;

/** Reports a response whose status is not 200. */
final class StatusException extends IOException {
    private final int status;

    StatusException(int status) {
        super(switch (status) {
            case 401 -> "the node rejected the API key; check CURFEW_API_KEY or CURFEW_KEY_FILE";
            case 403 -> "the API key lacks the revocations:read scope";
            default -> "the node returned status " + status;
        });
        this.status = status;
    }

    boolean isKeyRejected() {
        return status == 401 || status == 403;
    }

    boolean isBadRequest() {
        return status == 400;
    }
}

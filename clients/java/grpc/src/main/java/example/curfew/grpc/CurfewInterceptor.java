package example.curfew.grpc;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.Verifier;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.ServerCall;
import io.grpc.ServerCallHandler;
import io.grpc.ServerInterceptor;
import io.grpc.Status;
import java.util.Iterator;
import java.util.List;
import java.util.Objects;

/** Requires a valid JWT in each call's {@code authorization} metadata, and closes streams when it stops being valid. */
public final class CurfewInterceptor implements ServerInterceptor {
    private static final Context.Key<Session> SESSION = Context.key("curfew-session");
    private static final Metadata.Key<String> AUTHORIZATION =
            Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    private static final String SCHEME = "Bearer ";

    private final Verifier verifier;
    private final List<String> publicNames;

    /**
     * Creates an interceptor.
     *
     * @param publicNames the full names of services or methods that need no JWT, such as {@code grpc.health.v1.Health}
     */
    public CurfewInterceptor(Verifier verifier, String... publicNames) {
        this.verifier = Objects.requireNonNull(verifier);
        this.publicNames = List.of(publicNames);
    }

    /**
     * Returns the session of the current call.
     *
     * @throws IllegalStateException if the interceptor did not authenticate the call
     */
    public static Session session() {
        Session session = SESSION.get();
        if (session == null) {
            throw new IllegalStateException("CurfewInterceptor did not authenticate the current gRPC context");
        }
        return session;
    }

    @Override
    public <Q, R> ServerCall.Listener<Q> interceptCall(
            ServerCall<Q, R> call, Metadata headers, ServerCallHandler<Q, R> next) {
        MethodDescriptor<Q, R> method = call.getMethodDescriptor();
        for (String name : publicNames) {
            if (name.equals(method.getServiceName()) || name.equals(method.getFullMethodName())) {
                return next.startCall(call, headers);
            }
        }
        try {
            Session session = verifier.verify(bearerToken(headers));
            Context context = Context.current().withValue(SESSION, session);
            return new WatchedCall<>(call, context).start(verifier, session, headers, next);
        } catch (RejectedException error) {
            call.close(status(error.reason(), error.getMessage()), new Metadata());
            return new ServerCall.Listener<>() {};
        }
    }

    /** Returns the gRPC status for a rejection. Its description starts with the error code. */
    public static Status status(Reason reason, String detail) {
        Status status = reason == Reason.VERIFIER_STALE ? Status.UNAVAILABLE : Status.UNAUTHENTICATED;
        return status.withDescription(reason.code() + ": " + detail);
    }

    private static String bearerToken(Metadata headers) throws RejectedException {
        Iterable<String> all = headers.getAll(AUTHORIZATION);
        if (all == null) {
            return null;
        }
        Iterator<String> values = all.iterator();
        String value = values.next();
        if (values.hasNext()) {
            throw new RejectedException(Reason.TOKEN_INVALID, "send only one authorization value");
        }
        boolean isBearer = value.regionMatches(true, 0, SCHEME, 0, SCHEME.length());
        return isBearer ? value.substring(SCHEME.length()).strip() : null;
    }
}

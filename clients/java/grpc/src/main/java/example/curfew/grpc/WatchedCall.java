package example.curfew.grpc;

import example.curfew.Reason;
import example.curfew.Session;
import example.curfew.Verifier;
import example.curfew.Watch;
import io.grpc.Context;
import io.grpc.Contexts;
import io.grpc.ForwardingServerCall;
import io.grpc.ForwardingServerCallListener;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.ServerCall;
import io.grpc.ServerCallHandler;
import io.grpc.Status;
import java.util.Optional;

/**
 * Closes a call when its watch ends, which the handler observes as a cancellation. {@code ServerCall} is not
 * thread-safe, so a lock serializes that close with the handler's sends.
 */
final class WatchedCall<Q, R> extends ForwardingServerCall.SimpleForwardingServerCall<Q, R> {
    private final Context.CancellableContext context;
    private Watch watch;
    private boolean closed;
    private volatile boolean aborted;

    WatchedCall(ServerCall<Q, R> call, Context parent) {
        super(call);
        context = parent.withCancellation();
    }

    ServerCall.Listener<Q> start(Verifier verifier, Session session, Metadata headers, ServerCallHandler<Q, R> next) {
        watch = verifier.watch(session, this::abort);
        // gRPC cancels the parent context however the call finishes, even if the handler throws.
        context.addListener(canceled -> watch.close(), Runnable::run);
        return new WatchedListener(Contexts.interceptCall(context, this, headers, next));
    }

    @Override
    public void sendHeaders(Metadata headers) {
        unlessAborted(() -> super.sendHeaders(headers));
    }

    @Override
    public void sendMessage(R message) {
        unlessAborted(() -> super.sendMessage(message));
    }

    @Override
    public void close(Status status, Metadata trailers) {
        unlessAborted(() -> {
            closed = true;
            super.close(status, trailers);
        });
    }

    @Override
    public boolean isCancelled() {
        return aborted || super.isCancelled();
    }

    private void unlessAborted(Runnable action) {
        pollWatch();
        synchronized (this) {
            if (!aborted) {
                action.run();
            }
        }
    }

    /** Aborts without waiting for the watch's callback. Returns whether the session is still valid. */
    private boolean pollWatch() {
        Optional<Reason> reason = watch.reason();
        reason.ifPresent(this::abort);
        return reason.isEmpty();
    }

    private void abort(Reason reason) {
        Status status = CurfewInterceptor.status(reason, reason.description());
        synchronized (this) {
            if (closed) {
                return;
            }
            closed = true;
            aborted = true;
            super.close(status, new Metadata());
        }
        context.cancel(status.asRuntimeException());
    }

    private final class WatchedListener extends ForwardingServerCallListener.SimpleForwardingServerCallListener<Q> {
        WatchedListener(ServerCall.Listener<Q> listener) {
            super(listener);
        }

        @Override
        public void onMessage(Q message) {
            if (pollWatch()) {
                super.onMessage(message);
            }
        }

        @Override
        public void onHalfClose() {
            // A client can delay a unary request indefinitely, so it is watched until now. Once the handler starts,
            // it may finish, even if it revokes its own session.
            if (getMethodDescriptor().getType() == MethodDescriptor.MethodType.UNARY) {
                watch.close();
            }
            if (pollWatch()) {
                super.onHalfClose();
            }
        }

        @Override
        public void onComplete() {
            if (aborted) {
                super.onCancel();
            } else {
                super.onComplete();
            }
        }
    }
}

package example.curfew.spring;

import example.curfew.Session;
import example.curfew.Verifier;
import example.curfew.Watch;
import jakarta.servlet.AsyncContext;
import jakarta.servlet.AsyncEvent;
import jakarta.servlet.AsyncListener;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.concurrent.atomic.AtomicReference;

/** Blocks a stream's writes after its watch ends, and completes the request even if the stream is idle. */
final class ServletStreamGuard implements AsyncListener {
    private static final System.Logger LOG = System.getLogger(ServletStreamGuard.class.getName());

    interface Write {
        void run() throws IOException;
    }

    /** Keeps the container from recycling the response during a write. */
    private final Object writeLock = new Object();
    private final AtomicReference<Session> session = new AtomicReference<>();
    private final Verifier verifier;
    private final HttpServletResponse response;
    private final String acceptedType;
    private volatile AsyncContext async;
    private volatile Watch watch;
    private volatile boolean finished;
    private boolean streaming;

    ServletStreamGuard(Verifier verifier, HttpServletRequest request, HttpServletResponse response) {
        this.verifier = verifier;
        this.response = response;
        this.acceptedType = request.getHeader("Accept");
    }

    /** Keeps the first session, which is the one that authenticated the request. */
    void attach(Session accepted) {
        session.compareAndSet(null, accepted);
    }

    void write(Write write) throws IOException {
        synchronized (writeLock) {
            if (session.get() != null && isStream() && (finished || hasEnded())) {
                scheduleCompletion();
                throw new IOException("the stream is closed, or its JWT is no longer valid");
            }
            try {
                write.run();
            } catch (IOException | RuntimeException error) {
                // If the client disconnects early, Tomcat can recycle the request without calling onComplete.
                if (streaming) {
                    finish();
                }
                throw error;
            }
        }
    }

    void continueAsync(AsyncContext context) {
        if (session.get() == null) {
            return;
        }
        context.addListener(this);
        async = context;
        if (hasEnded()) {
            scheduleCompletion();
        }
    }

    synchronized void finish() {
        finished = true;
        if (watch != null) {
            watch.close();
        }
    }

    @Override
    public void onComplete(AsyncEvent event) {
        finish();
    }

    @Override
    public void onStartAsync(AsyncEvent event) {
        continueAsync(event.getAsyncContext());
    }

    @Override
    public void onTimeout(AsyncEvent event) {
        // onComplete follows.
    }

    @Override
    public void onError(AsyncEvent event) {
        finish();
    }

    /** Starts the watch on first use, so that ordinary requests don't need one. */
    private synchronized boolean hasEnded() {
        if (watch == null && !finished) {
            watch = verifier.watch(session.get(), reason -> scheduleCompletion());
        }
        return finished || watch.reason().isPresent();
    }

    private boolean isStream() {
        if (!streaming && !finished) {
            // Spring may not set the content type until the first event.
            String type = response.getContentType();
            streaming = ResponseRules.isStream(type == null ? acceptedType : type);
        }
        return streaming;
    }

    /** Uses a container thread, because a write to a slow client may be holding the lock. */
    private void scheduleCompletion() {
        try {
            if (async != null && !finished) {
                async.start(this::complete);
            }
        } catch (IllegalStateException error) {
            LOG.log(System.Logger.Level.DEBUG, "the request is already completing", error);
        }
    }

    private void complete() {
        try {
            if (claimCompletion()) {
                async.complete();
            }
        } catch (IllegalStateException error) {
            LOG.log(System.Logger.Level.DEBUG, "the request is already completing", error);
        }
    }

    private boolean claimCompletion() {
        synchronized (writeLock) {
            if (finished || !isStream()) {
                return false;
            }
            finish();
            return true;
        }
    }
}

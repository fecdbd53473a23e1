package example.curfew.internal.network;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.StepUp;
import example.curfew.Verifier;
import example.curfew.Watch;
import example.curfew.internal.core.Core;
import example.curfew.internal.core.Watches;
import example.curfew.internal.feed.Tracker;
import example.curfew.internal.time.TimeSource;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;

/** Connects the core to a cluster, and owns the background threads. */
public final class ClusterVerifier implements Verifier {
    private static final long TICK_MS = 100;
    private static final long READY_POLL_MS = 10;
    private static final int CALLBACK_THREADS = 4;

    /** Its size is limited by the number of concurrent requests: the stream, keys, an acknowledgment, and a probe. */
    private final ThreadPoolExecutor workers = new ThreadPoolExecutor(0, Integer.MAX_VALUE, 1, TimeUnit.MINUTES,
            new SynchronousQueue<>(), task -> daemon("http", task));
    private final ThreadPoolExecutor callbacks = new ThreadPoolExecutor(CALLBACK_THREADS, CALLBACK_THREADS,
            1, TimeUnit.MINUTES, new LinkedBlockingQueue<>(), task -> daemon("watch", task));
    private final FailureLog feedFailures = new FailureLog("follow the revocation feed");
    private final FailureLog keyFailures = new FailureLog("fetch the public keys");
    private final Core core;
    private final Watches watches;
    private final NodeClient client;
    private final Follower follower;
    private final List<Thread> threads;
    private volatile boolean closed;

    public ClusterVerifier(ResolvedSettings settings, TimeSource time) {
        callbacks.allowCoreThreadTimeOut(true);
        core = new Core(settings.issuers(), settings.audience(), settings.leeway(), time, Core.REVOCATIONS_MAX,
                settings.acceptSeconds());
        watches = new Watches(core, callbacks);
        client = new NodeClient(settings, workers);
        follower = new Follower(core, new Tracker(core, watches), client, settings.nodes(), feedFailures);
        var keys = new KeyFetcher(core, client, follower::nodes, settings.issuers().isEmpty(), keyFailures);
        threads = List.of(daemon("feed", follower), daemon("keys", keys), daemon("timer", this::runTimer));
        threads.forEach(Thread::start);
    }

    @Override
    public void awaitReady(Duration timeout) throws InterruptedException, TimeoutException {
        long startedNs = System.nanoTime();
        while (!isReady()) {
            if (closed) {
                throw new IllegalStateException("the Curfew verifier is closed");
            } else if (follower.isKeyRejected()) {
                throw new IllegalStateException(describeFailure());
            } else if (Duration.ofNanos(System.nanoTime() - startedNs).compareTo(timeout) >= 0) {
                throw new TimeoutException(describeFailure());
            }
            Thread.sleep(READY_POLL_MS);
        }
    }

    @Override
    public boolean isReady() {
        return core.isReady();
    }

    @Override
    public Session verify(String jwt) throws RejectedException {
        return core.verify(jwt);
    }

    @Override
    public void require(Session session, StepUp stepUp) throws RejectedException {
        core.require(session, stepUp);
    }

    @Override
    public Watch watch(Session session, Consumer<Reason> onEnd) {
        return watches.add(session, onEnd);
    }

    @Override
    public void close() {
        closed = true;
        core.close();
        threads.forEach(Thread::interrupt);
        watches.endAll(Reason.VERIFIER_STALE);
        client.close();
        // Let the threads exit when idle. A shutdown would reject the tasks that close connections and end streams.
        workers.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
        callbacks.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
    }

    private String describeFailure() {
        return "the Curfew verifier is not ready: "
                + feedFailures.last().or(keyFailures::last).orElse("the list is still loading, or no node is fresh");
    }

    private void runTimer() {
        try {
            while (true) {
                Thread.sleep(TICK_MS);
                core.clock().detectSuspend();
                watches.endExpired();
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private static Thread daemon(String name, Runnable task) {
        var thread = new Thread(task, "curfew-" + name);
        thread.setDaemon(true);
        return thread;
    }
}

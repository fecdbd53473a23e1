package example.curfew.internal.core;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.Reading;
import example.curfew.internal.token.VerificationKey;
import java.util.HashMap;
import java.util.Map;

/** Holds the cluster's public keys and decides when they must be fetched. */
public final class KeyRing {
    private static final long UNKNOWN_KEY_INTERVAL_US = 30_000_000;

    private volatile Map<String, VerificationKey> keys = Map.of();
    /** Incremented for each reason to fetch. A fetch is pending until {@code fetched} catches up. */
    private long requested = 1;
    private long fetched;
    private long nextUnknownKeyUs = Long.MIN_VALUE;
    private boolean wakeRequested;

    public boolean isEmpty() {
        return keys.isEmpty();
    }

    VerificationKey get(String id) {
        return keys.get(id);
    }

    /** Returns a key, or requests a fetch. The lock keeps a fetch from finishing between the lookup and the verdict. */
    synchronized VerificationKey require(String id, Reading now) throws RejectedException, MalformedException {
        if (keys.containsKey(id)) {
            return keys.get(id);
        }
        if (now.bootUs() >= nextUnknownKeyUs) {
            nextUnknownKeyUs = now.bootUs() + UNKNOWN_KEY_INTERVAL_US;
            requestFetch();
        }
        if (fetched < requested) {
            throw new RejectedException(Reason.VERIFIER_STALE, "the verifier is fetching the public keys; try again");
        }
        throw new MalformedException("its key is unknown");
    }

    public synchronized void requestFetch() {
        requested++;
        wakeRequested = true;
        notifyAll();
    }

    /** Returns the value to pass to {@link #finishFetch}. */
    public synchronized long beginFetch() {
        wakeRequested = false;
        return requested;
    }

    /** Stores keys unless another fetch was requested meanwhile. A stale node's keys leave the fetch pending. */
    public synchronized void finishFetch(long request, Map<String, VerificationKey> received, boolean stale) {
        if (request != requested || stale && !isEmpty()) {
            return;
        }
        // Unchanged keys keep their identity, so their cached signatures remain valid.
        var merged = new HashMap<>(received);
        merged.replaceAll((id, key) -> key.equals(keys.get(id)) ? keys.get(id) : key);
        keys = merged;
        if (!stale) {
            fetched = request;
        }
    }

    /** Waits until a fetch is requested or the timeout passes. A spurious wakeup only causes an early fetch. */
    public synchronized void awaitRequest(long timeoutMs) throws InterruptedException {
        if (!wakeRequested) {
            wait(timeoutMs);
        }
    }

    synchronized void clear() {
        keys = Map.of();
        requestFetch();
    }
}

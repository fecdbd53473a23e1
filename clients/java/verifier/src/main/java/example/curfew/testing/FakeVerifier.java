package example.curfew.testing;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static java.nio.charset.StandardCharsets.UTF_8;

import example.curfew.Reason;
import example.curfew.RejectedException;
import example.curfew.Session;
import example.curfew.StepUp;
import example.curfew.Verifier;
import example.curfew.Watch;
import example.curfew.internal.core.Core;
import example.curfew.internal.core.Lease;
import example.curfew.internal.core.Revocation;
import example.curfew.internal.core.Watches;
import example.curfew.internal.json.JsonWriter;
import example.curfew.internal.json.MalformedException;
import example.curfew.internal.time.Reading;
import example.curfew.internal.time.TimeSource;
import example.curfew.internal.token.Base64Url;
import example.curfew.internal.token.Claims;
import example.curfew.internal.token.ParsedJwt;
import example.curfew.internal.token.VerificationKey;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.NoSuchAlgorithmException;
import java.security.Signature;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;

/**
 * A verifier for unit tests that issues its own JWTs and needs no cluster. It runs the production verification code,
 * but its clock moves only when you call {@link #advance}, and watch callbacks run on the calling thread.
 */
public final class FakeVerifier implements Verifier {
    private static final String ISSUER = "https://curfew.invalid";
    private static final String NAME = "test";
    private static final Duration JWT_LIFETIME = Duration.ofMinutes(5);
    private static final long RETENTION_MS = Duration.ofHours(2).toMillis();

    private final FrozenClock clock = new FrozenClock();
    private final Core core = new Core(List.of(ISSUER), NAME, Duration.ZERO, clock, Integer.MAX_VALUE);
    private final Watches watches = new Watches(core, Runnable::run);
    private final AtomicLong index = new AtomicLong();
    private final KeyPair keyPair;

    public FakeVerifier() {
        try {
            keyPair = KeyPairGenerator.getInstance("Ed25519").generateKeyPair();
        } catch (NoSuchAlgorithmException error) {
            throw new IllegalStateException("this JVM does not support Ed25519", error);
        }
        var key = new VerificationKey("EdDSA", keyPair.getPublic());
        core.keys().finishFetch(core.keys().beginFetch(), Map.of(NAME, key), false);
        setStale(false);
    }

    /** Starts a session and returns its JWT, which is valid for five minutes. */
    public String login(String userId) {
        return login(userId, Map.of());
    }

    /** Starts a session with additional claims, and returns its JWT. */
    public String login(String userId, Map<String, ?> customClaims) {
        long revision = index.incrementAndGet();
        long now = clock.wallMs() / 1000;
        String id = Base64Url.encode(ByteBuffer.allocate(16).putLong(revision).array());
        var claims = new HashMap<String, Object>(Map.of("iss", ISSUER, "aud", NAME, "client_id", NAME, "sub", userId,
                "sid", "ses_" + id, "jti", id, "rev", revision, "iat", now, "exp", now + JWT_LIFETIME.toSeconds()));
        claims.putAll(customClaims);
        String input = encode(Map.of("alg", "EdDSA", "typ", "at+jwt", "kid", NAME)) + "." + encode(claims);
        try {
            Signature signer = Signature.getInstance("Ed25519");
            signer.initSign(keyPair.getPrivate());
            signer.update(input.getBytes(US_ASCII));
            return input + "." + Base64Url.encode(signer.sign());
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException("cannot sign the JWT", error);
        }
    }

    /** Revokes the session of a JWT. */
    public void revoke(String jwt) {
        publish(Revocation.Scope.SESSION, sessionId(jwt));
    }

    /** Revokes all existing sessions of a user. */
    public void revokeUser(String userId) {
        publish(Revocation.Scope.USER, userId);
    }

    /** Simulates a change to a session's claims, which invalidates its JWT. */
    public void change(String jwt) {
        publish(Revocation.Scope.CHANGE, sessionId(jwt));
    }

    /** Simulates the beginning or end of an outage, which rejects every JWT and ends every watch. */
    public void setStale(boolean stale) {
        synchronized (this) {
            if (stale) {
                core.dropLease();
            } else {
                Reading now = core.clock().read();
                core.renew(new Lease(now.bootUs(), Long.MAX_VALUE, now, 0), now);
            }
        }
        watches.endExpired();
    }

    /** Moves the clock forward, which can expire JWTs and end their watches. */
    public void advance(Duration duration) {
        if (duration.isNegative()) {
            throw new IllegalArgumentException("the duration must not be negative");
        }
        clock.elapsedMs.addAndGet(duration.toMillis());
        watches.endExpired();
    }

    /** Returns the number of open watches, so that a test can detect a leak. */
    public int openWatches() {
        return watches.size();
    }

    @Override
    public void awaitReady(Duration timeout) throws TimeoutException {
        if (!isReady()) {
            throw new TimeoutException("the fake verifier is stale");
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
        core.close();
        watches.endAll(Reason.VERIFIER_STALE);
    }

    private void publish(Revocation.Scope scope, String target) {
        var revocation = new Revocation(scope, target, index.incrementAndGet(), null, RETENTION_MS);
        synchronized (this) {
            core.store(List.of(revocation), core.clock().read());
        }
        watches.apply(revocation);
    }

    private static String sessionId(String jwt) {
        try {
            return (String) Claims.parse(ParsedJwt.parse(jwt).payload(), NAME).get("sid");
        } catch (MalformedException error) {
            throw new IllegalArgumentException("expected a JWT from login()", error);
        }
    }

    private static String encode(Map<String, ?> fields) {
        return Base64Url.encode(JsonWriter.write(fields).getBytes(UTF_8));
    }

    private static final class FrozenClock implements TimeSource {
        private final long originMs = System.currentTimeMillis();
        private final AtomicLong elapsedMs = new AtomicLong();

        @Override
        public long bootUs() {
            return elapsedMs.get() * 1000;
        }

        @Override
        public long wallMs() {
            return originMs + elapsedMs.get();
        }
    }
}

package example.curfew;

import static example.curfew.StepUp.Level.AAL1;
import static example.curfew.StepUp.Level.AAL2;
import static example.curfew.StepUp.Level.AAL3;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import example.curfew.testing.FakeVerifier;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class StepUpTest {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    private final FakeVerifier verifier = new FakeVerifier();
    private final long now = Instant.now().getEpochSecond();

    @Test
    void newPasswordDoesNotRenewAnOldSecondFactor() throws RejectedException {
        Session session = login(Map.of("acr", "aal2", "amr", List.of("pwd", "otp"), "auth_time", now - 3600,
                "curfew_acr_times", Map.of("aal1", now)));
        verifier.require(session, new StepUp(AAL2));
        verifier.require(session, new StepUp(AAL1, MINUTE));
        verifier.require(session, new StepUp(AAL2, Duration.ofHours(2)));
        expectRejection(session, new StepUp(AAL2, MINUTE));
        expectRejection(session, new StepUp(AAL3));
        verifier.advance(Duration.ofMinutes(2));
        expectRejection(session, new StepUp(AAL1, MINUTE));
    }

    @Test
    void sessionWithoutFactorsIsNeverRecent() throws RejectedException {
        expectRejection(login(Map.of("acr", "aal1", "auth_time", now)), new StepUp(AAL1, MINUTE));
    }

    @Test
    void rejectionSaysWhatIsMissing() throws RejectedException {
        Session session = login(Map.of("acr", "aal1", "amr", List.of("pwd", "pin")));
        assertEquals("the login is too weak or too old: the session has the level aal1 and the methods [pwd, pin], "
                + "but needs aal2", expectRejection(session, new StepUp(AAL2)));
        assertEquals("the login is too weak or too old: the session has the level none and the methods [], but needs "
                + "aal1 within the last 60 seconds", expectRejection(login(Map.of()), new StepUp(AAL1, MINUTE)));
    }

    @Test
    void actorIsTheImpersonator() throws RejectedException {
        assertEquals(Optional.empty(), login(Map.of()).actor());
        assertEquals(Optional.of("sam"), login(Map.of("act", Map.of("sub", "sam"))).actor());
    }

    private Session login(Map<String, ?> claims) throws RejectedException {
        return verifier.verify(verifier.login("ada", claims));
    }

    private String expectRejection(Session session, StepUp stepUp) {
        RejectedException error = assertThrows(RejectedException.class, () -> verifier.require(session, stepUp));
        assertEquals(Reason.REAUTHENTICATION_REQUIRED, error.reason());
        return error.getMessage();
    }
}

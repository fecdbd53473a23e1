package curfew_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/curfewtest"
	"curfew.example/go/internal/testutil"
)

func TestStepUpChecksTheTimeOfTheRequiredLevel(t *testing.T) {
	fake, now := curfewtest.New(), time.Now().Unix()
	// The user has just entered the password again, but the one-time password is an hour old.
	session, err := fake.Verifier.Verify(fake.Start("ada", map[string]any{
		"acr": "aal2", "amr": []string{"pwd", "otp"}, "auth_time": now - 3600,
		"curfew_acr_times": map[string]any{"aal1": now},
	}).JWT)
	testutil.WantError(t, err, nil)
	for stepUp, want := range map[curfew.StepUp]error{
		{}:                                      nil,
		{ACR: curfew.AAL2}:                      nil,
		{MaxAge: time.Minute}:                   nil,
		{ACR: curfew.AAL1, MaxAge: time.Minute}: nil,
		{ACR: curfew.AAL2, MaxAge: 2 * time.Hour}: nil,
		{ACR: curfew.AAL2, MaxAge: time.Minute}:   curfew.ErrStepUpRequired,
		{ACR: curfew.AAL3}:                        curfew.ErrStepUpRequired,
		{ACR: "AAL2"}:                             curfew.ErrStepUpRequired,
		{MaxAge: -time.Hour}:                      curfew.ErrStepUpRequired,
	} {
		t.Logf("%+v", stepUp)
		testutil.WantError(t, session.Require(stepUp), want)
	}
	fake.Advance(2 * time.Minute)
	testutil.WantError(t, session.Require(curfew.StepUp{MaxAge: time.Minute}), curfew.ErrStepUpRequired)
	testutil.WantError(t, curfew.Session{UserID: "ada"}.Require(curfew.StepUp{}), curfew.ErrTokenMissing)
}

func TestRequireStepUpSendsAChallenge(t *testing.T) {
	fake := curfewtest.New()
	guard := fake.Verifier.RequireStepUp(curfew.StepUp{ACR: curfew.AAL2, MaxAge: 5 * time.Minute})
	handler := guard(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) }))
	claims := map[string]any{"acr": "aal2", "auth_time": time.Now().Unix()}
	// A session without factors is never recent.
	response := get(handler, "Bearer "+fake.Start("ada", claims).JWT)
	want := `Bearer realm="curfew", error="insufficient_user_authentication", acr_values="aal2", max_age="300"`
	if response.StatusCode != http.StatusUnauthorized || response.Header.Get("WWW-Authenticate") != want {
		t.Errorf("got %d %v", response.StatusCode, response.Header)
	}
	claims["amr"] = []string{"mfa"}
	if status := get(handler, "Bearer "+fake.Start("ada", claims).JWT).StatusCode; status != http.StatusAccepted {
		t.Errorf("got status %d", status)
	}
}

func TestStepUpResponseSaysWhatIsMissing(t *testing.T) {
	fake := curfewtest.New()
	for _, test := range []struct {
		stepUp curfew.StepUp
		claims map[string]any
		want   string
	}{
		{
			curfew.StepUp{ACR: curfew.AAL2}, map[string]any{"acr": "aal1", "amr": []string{"pwd", `"pin"`}},
			`the level aal1 and the methods [pwd "pin"], but needs aal2`,
		},
		{
			curfew.StepUp{MaxAge: time.Minute}, nil,
			"the level none and the methods [], but needs aal1 within the last 60 seconds",
		},
	} {
		handler := fake.Verifier.RequireStepUp(test.stepUp)(http.NotFoundHandler())
		response := get(handler, "Bearer "+fake.Start("ada", test.claims).JWT)
		var problem struct{ Detail string }
		testutil.WantError(t, json.NewDecoder(response.Body).Decode(&problem), nil)
		if !strings.HasSuffix(problem.Detail, test.want) {
			t.Errorf("got %q, want it to end with %q", problem.Detail, test.want)
		}
		if challenge := response.Header.Get("WWW-Authenticate"); strings.Contains(challenge, "pin") {
			t.Errorf("the challenge contains a method: %s", challenge)
		}
	}
}

func TestActor(t *testing.T) {
	fake := curfewtest.New()
	for want, claims := range map[string]map[string]any{"": nil, "sam": {"act": map[string]any{"sub": "sam"}}} {
		session, err := fake.Verifier.Verify(fake.Start("ada", claims).JWT)
		if err != nil || session.Actor() != want {
			t.Errorf("got %q and %v, want %q", session.Actor(), err, want)
		}
	}
}

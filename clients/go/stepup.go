package curfew

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"curfew.example/go/internal/strictjson"
)

// Level is an assurance level. The cluster's policy defines which factors reach each level.
type Level string

const (
	// AAL1 is any login.
	AAL1 Level = "aal1"
	// AAL2 requires two factors, such as a password and a one-time password.
	AAL2 Level = "aal2"
	// AAL3 requires two factors, including a hardware key.
	AAL3 Level = "aal3"
)

var levels = []Level{AAL1, AAL2, AAL3}

// StepUp specifies how strong and how recent a login must be.
type StepUp struct {
	// ACR is the lowest acceptable level. The default is [AAL1]. No session reaches an unknown level.
	ACR Level
	// MaxAge is how recently the user must have reached that level. Zero means no limit.
	MaxAge time.Duration
}

// Require returns an error that wraps [ErrStepUpRequired] if the login is too weak or too old. Pass the error to
// [WriteError], which tells the client what is required (RFC 9470).
func (s Session) Require(stepUp StepUp) error {
	if s.verified.Claims == nil {
		return ErrTokenMissing
	}
	if claims := s.Claims(); !stepUp.isMet(claims, time.UnixMilli(s.verified.NowMs())) {
		level, _ := claims["acr"].(string)
		methods, _ := claims["amr"].([]any)
		return &stepUpError{stepUp, level, methods}
	}
	return nil
}

// RequireStepUp returns middleware that is like [Verifier.Require], but also calls [Session.Require].
func (v *Verifier) RequireStepUp(stepUp StepUp) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return v.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			session, _ := FromContext(r.Context())
			if err := session.Require(stepUp); err != nil {
				WriteError(w, err)
				return
			}
			next.ServeHTTP(w, r)
		}))
	}
}

func (s StepUp) isMet(claims map[string]any, now time.Time) bool {
	accepted := levels
	if s.ACR != "" {
		lowest := slices.Index(levels, s.ACR)
		acr, _ := claims["acr"].(string)
		if lowest < 0 || slices.Index(levels, Level(acr)) < lowest {
			return false
		}
		accepted = levels[lowest:]
	}
	if s.MaxAge == 0 {
		return true
	}
	reachedAt, _ := strictjson.Integer(claims["auth_time"])
	times, _ := claims["curfew_acr_times"].(map[string]any)
	for _, level := range accepted {
		at, _ := strictjson.Integer(times[string(level)])
		reachedAt = max(reachedAt, at)
	}
	// Without factors, auth_time is only the start of the session.
	methods, _ := claims["amr"].([]any)
	return len(methods) > 0 && s.MaxAge > 0 && now.Sub(time.Unix(reachedAt, 0)) <= s.MaxAge
}

// stepUpError holds a requirement and the acr and amr claims of the session that didn't meet it.
type stepUpError struct {
	StepUp
	level   string
	methods []any
}

func (e stepUpError) Error() string {
	required := string(cmp.Or(e.ACR, AAL1))
	if e.MaxAge != 0 {
		required += fmt.Sprintf(" within the last %d seconds", e.MaxAge/time.Second)
	}
	return fmt.Sprintf("%v: the session has the level %s and the methods %v, but needs %s",
		ErrStepUpRequired, cmp.Or(e.level, "none"), e.methods, required)
}

func (stepUpError) Unwrap() error { return ErrStepUpRequired }

// parameters returns the requirement as parameters of a WWW-Authenticate challenge.
func (e stepUpError) parameters() (text string) {
	if e.ACR != "" {
		text += fmt.Sprintf(`, acr_values=%q`, e.ACR)
	}
	if e.MaxAge > 0 {
		text += fmt.Sprintf(`, max_age="%d"`, e.MaxAge/time.Second)
	}
	return text
}

// Package curfewtest provides an in-memory cluster for unit tests.
//
// Its verifier runs the production checks on real JWTs, but uses no network or background goroutines, so it needs no
// cleanup. Every change takes effect before the method returns. Like net/http/httptest, the package panics on misuse.
package curfewtest

import (
	"maps"
	"math"
	"sync"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/core"
	"curfew.example/go/internal/settings"
	"curfew.example/go/internal/testsigner"
)

// Fake is an in-memory cluster. It is safe for concurrent use. Its clock moves only when you call [Fake.Advance].
type Fake struct {
	// Verifier accepts the JWTs of this fake. Pass it to the code under test.
	Verifier *curfew.Verifier

	core   *core.Core
	signer *testsigner.Signer
	mu     sync.Mutex
	now    time.Time
	index  int64
}

// Session is a session in a [Fake].
type Session struct {
	UserID, SessionID string
	// JWT expires 5 minutes after it was issued, with no leeway.
	JWT string

	rev int64
}

// New returns a fake whose verifier is ready.
func New() *Fake {
	f := &Fake{signer: testsigner.New(), now: time.Now().Truncate(time.Second)}
	policy := core.Policy{Issuers: []string{testsigner.Issuer}, Audience: testsigner.Audience}
	f.core = core.New(policy, &clock.Manual{})
	f.core.SetKeys(f.core.KeyRequest(), core.KeySet{Keys: f.signer.Keys(), Final: true})
	f.Advance(0)
	f.SetStale(false)
	var err error
	if f.Verifier, err = curfew.New(func(s *settings.Settings) { s.Fake = f.core }); err != nil {
		panic(err)
	}
	return f
}

// Start creates a session. The custom claims may be nil, and must be encodable as JSON.
func (f *Fake) Start(userID string, claims map[string]any) Session {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index++
	return f.issue(Session{UserID: userID, rev: f.index}, claims)
}

// Change replaces a session's custom claims and returns the session with a new JWT. Its earlier JWTs are then
// rejected with [curfew.ErrSessionChanged].
func (f *Fake) Change(session Session, claims map[string]any) Session {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revoke(core.ScopeChange, session.SessionID)
	return f.issue(session, claims)
}

// Revoke revokes a session.
func (f *Fake) Revoke(session Session) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revoke(core.ScopeSession, session.SessionID)
}

// RevokeUser revokes all of a user's existing sessions.
func (f *Fake) RevokeUser(userID string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revoke(core.ScopeUser, userID)
}

// SetStale starts or ends a simulated outage, which rejects every JWT and ends every watch with [curfew.ErrStale].
func (f *Fake) SetStale(stale bool) {
	if stale {
		f.core.DropLease()
		f.core.Maintain()
	} else {
		f.core.Renew(core.Lease{UntilUs: math.MaxInt64})
	}
}

// Advance moves the clock forward, which expires JWTs and ends their watches.
func (f *Fake) Advance(d time.Duration) {
	if d < 0 {
		panic("curfewtest: Advance requires a nonnegative duration")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.now = f.now.Add(d)
	f.core.ObserveTime(f.now.UnixMilli(), f.core.Clock.Read(), false)
	f.core.Maintain()
}

func (f *Fake) revoke(scope core.Scope, id string) {
	f.index++
	revocation := core.Revocation{Scope: scope, ID: id, Below: f.index, RetainMs: time.Hour.Milliseconds()}
	if err := f.core.Store(revocation); err != nil {
		panic(err)
	}
}

func (f *Fake) issue(session Session, custom map[string]any) Session {
	claims := testsigner.Claims(session.UserID, f.now)
	if session.SessionID == "" {
		session.SessionID = claims["sid"].(string)
	}
	maps.Copy(claims, custom)
	claims["sid"], claims["rev"], claims["curfew_change"] = session.SessionID, session.rev, f.index
	session.JWT = f.signer.Sign(claims)
	return session
}

// Package curfew verifies Curfew JWTs in memory and rejects those of revoked sessions.
//
// A [Verifier] follows the cluster's revocation feed in the background and fails over between nodes automatically.
// Use [Verifier.Require] to protect HTTP handlers, the curfewgrpc module for gRPC servers, and the curfewtest package
// for unit tests.
package curfew

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/core"
	"curfew.example/go/internal/follower"
	"curfew.example/go/internal/settings"
	"curfew.example/go/internal/token"
)

const readyPollInterval = 10 * time.Millisecond

// Verifier verifies JWTs. It is safe for concurrent use. Create one per process with [New].
type Verifier struct {
	core *core.Core
	// follower is nil in a fake.
	follower *follower.Follower
	stop     context.CancelFunc
	running  sync.WaitGroup
}

// New validates the options and starts connecting to the cluster in the background. Call [Verifier.Ready] before
// serving requests, and [Verifier.Close] at shutdown.
func New(options ...Option) (*Verifier, error) {
	s := settings.Settings{Leeway: 5 * time.Second}
	for _, option := range options {
		option(&s)
	}
	if s.Fake != nil {
		return &Verifier{core: s.Fake, stop: func() {}}, nil
	}
	policy, policyErr := s.Policy()
	connection, connectionErr := s.Connection()
	if err := errors.Join(policyErr, connectionErr); err != nil {
		return nil, fmt.Errorf("curfew: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	v := &Verifier{core: core.New(policy, clock.System{}), stop: stop}
	v.follower = follower.New(v.core, connection)
	v.running.Go(func() { v.follower.Run(ctx) })
	return v, nil
}

// Ready waits until the verifier can accept JWTs. It fails if ctx ends, the verifier is closed, or every node rejects
// the API key ([ErrAPIKeyRejected]). The error wraps [ErrStale] and includes the latest error from each node.
func (v *Verifier) Ready(ctx context.Context) error {
	for {
		err := v.core.Ready()
		switch {
		case err == nil || errors.Is(err, core.ErrClosed):
			return err
		case v.follower != nil && (ctx.Err() != nil || v.follower.APIKeyRejected()):
			return fmt.Errorf("curfew: %w", errors.Join(err, v.follower.Err(), ctx.Err()))
		case ctx.Err() != nil:
			return errors.Join(err, ctx.Err())
		}
		time.Sleep(readyPollInterval)
	}
}

// Fresh reports whether the verifier can accept JWTs now, which includes the period that [AcceptUntil] allows.
func (v *Verifier) Fresh() bool { return v.core.Ready() == nil }

// Verify returns the session of a valid JWT. It performs no I/O.
//
// The error wraps [ErrTokenInvalid], [ErrTokenExpired], [ErrSessionRevoked], [ErrSessionChanged], or [ErrStale]. It
// never contains any part of the JWT.
func (v *Verifier) Verify(jwt string) (Session, error) {
	verified, err := v.core.Verify(jwt)
	if err != nil {
		return Session{}, err
	}
	claims := verified.Claims
	return Session{claims.UserID, claims.SessionID, time.UnixMilli(claims.ExpiresMs), verified}, nil
}

// VerifyAuthorization is like [Verifier.Verify], but takes the values of a request's Authorization header. It returns
// [ErrTokenMissing] if there is no bearer token. A token from another system is invalid even while the verifier is
// stale, because a retry could never succeed.
func (v *Verifier) VerifyAuthorization(values []string) (Session, error) {
	if len(values) == 0 {
		return Session{}, ErrTokenMissing
	}
	if len(values) > 1 {
		return Session{}, fmt.Errorf("%w: the request has more than one Authorization header", ErrTokenInvalid)
	}
	scheme, jwt, _ := strings.Cut(strings.TrimSpace(values[0]), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return Session{}, ErrTokenMissing
	}
	jwt = strings.TrimLeft(jwt, " ")
	session, err := v.Verify(jwt)
	if errors.Is(err, ErrStale) && token.IsForeign(jwt) {
		err = fmt.Errorf("%w: it is not a Curfew JWT", ErrTokenInvalid)
	}
	return session, err
}

// Watch returns a copy of ctx that is canceled when the session is revoked or changed, its JWT expires, or the JWT's
// signing key is withdrawn. [context.Cause] then returns the corresponding error. Use it to end a stream or a
// WebSocket, and call the returned function when you are done.
//
// The watch ends with [ErrStale] when the verifier stops being [Verifier.Fresh] or reaches a capacity limit, such as
// 200,000 open watches. The client should then retry, so close a WebSocket with code 1013.
func (v *Verifier) Watch(ctx context.Context, session Session) (context.Context, context.CancelFunc) {
	return v.core.Watch(ctx, session.verified)
}

// Close ends all watches and disconnects from the cluster. Afterward, every JWT is rejected with [ErrStale]. Close
// can be called more than once and always returns nil.
func (v *Verifier) Close() error {
	v.core.Close()
	v.stop()
	v.running.Wait()
	return nil
}

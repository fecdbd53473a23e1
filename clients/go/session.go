package curfew

import (
	"context"
	"time"

	"curfew.example/go/internal/core"
)

// Session describes the session of an accepted JWT.
type Session struct {
	// UserID is the sub claim.
	UserID string
	// SessionID is the sid claim.
	SessionID string
	// ExpiresAt is when the JWT expires. The session itself usually lasts longer.
	ExpiresAt time.Time

	verified core.Verified
}

// Claims decodes all of the JWT's claims, including custom ones, into a new map. Values have the types that
// encoding/json uses, with numbers as [encoding/json.Number].
func (s Session) Claims() map[string]any {
	if s.verified.Claims == nil {
		return nil
	}
	return s.verified.Claims.All()
}

// Actor returns the staff member who is impersonating the user, or "" if there is none.
func (s Session) Actor() string {
	act, _ := s.Claims()["act"].(map[string]any)
	actor, _ := act["sub"].(string)
	return actor
}

type sessionKey struct{}

// NewContext returns a copy of ctx that carries the session. Use it to write middleware for another framework.
func NewContext(ctx context.Context, session Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, session)
}

// FromContext returns the session that the middleware or interceptor stored in ctx, if any.
func FromContext(ctx context.Context) (Session, bool) {
	session, ok := ctx.Value(sessionKey{}).(Session)
	return session, ok
}

// ErrorFromContext returns nil if ctx carries a session. Otherwise, it returns the error that [Verifier.Identify]
// stored, or [ErrTokenMissing]. Pass the error to [WriteError] to reject the request.
func ErrorFromContext(ctx context.Context) error {
	switch value := ctx.Value(sessionKey{}).(type) {
	case Session:
		return nil
	case error:
		return value
	default:
		return ErrTokenMissing
	}
}

func withRejection(ctx context.Context, err error) context.Context {
	return context.WithValue(ctx, sessionKey{}, err)
}

package curfew

import (
	"errors"

	"curfew.example/go/internal/core"
	"curfew.example/go/internal/follower"
)

// Test for these errors with [errors.Is].
var (
	// ErrTokenMissing means that the request has no bearer token.
	ErrTokenMissing error = core.ErrMissing
	// ErrTokenInvalid means that the JWT is malformed, forged, meant for another service, or signed by a withdrawn key.
	ErrTokenInvalid error = core.ErrInvalid
	// ErrTokenExpired means that the JWT has expired. The client may be able to get a new one.
	ErrTokenExpired error = core.ErrExpired
	// ErrSessionRevoked means that the user must log in again.
	ErrSessionRevoked error = core.ErrRevoked
	// ErrSessionChanged means that the JWT's claims are outdated. The client must get a new JWT.
	ErrSessionChanged error = core.ErrChanged
	// ErrStepUpRequired means that the session is active, but the user must verify a factor. See [Session.Require].
	ErrStepUpRequired error = core.ErrStepUp
	// ErrStale means that the verifier may have missed a revocation. The JWT may be valid, so respond with 503 and
	// never with 401, which would log the user out.
	ErrStale error = core.ErrStale
	// ErrAPIKeyRejected means that the verifier's own API key is invalid or lacks the revocations:read scope. Only
	// [Verifier.Ready] returns it.
	ErrAPIKeyRejected = follower.ErrAPIKeyRejected
)

// ErrorCode returns the stable code of a verification error, such as "session_revoked", or "" for any other error.
func ErrorCode(err error) string {
	if rejection, ok := errors.AsType[*core.Rejection](err); ok {
		return rejection.Code
	}
	return ""
}

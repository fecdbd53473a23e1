package core

import "fmt"

// Rejection is the reason that a JWT was not accepted.
type Rejection struct {
	// Code is the stable error code that clients see.
	Code    string
	message string
}

func (r *Rejection) Error() string { return r.message }

// The curfew package exports and documents these errors.
var (
	ErrMissing = &Rejection{"token_missing", "a token is required; send Authorization: Bearer <JWT>"}
	ErrInvalid = &Rejection{"token_invalid", "the token is not valid"}
	ErrExpired = &Rejection{"token_expired", "the JWT has expired"}
	ErrRevoked = &Rejection{"session_revoked", "the session was revoked"}
	ErrChanged = &Rejection{"session_changed", "the session has changed; get a new JWT with the session token"}
	ErrStepUp  = &Rejection{"reauthentication_required", "the login is too weak or too old"}
	ErrStale   = &Rejection{"verifier_stale", "the verifier cannot prove that it is up to date"}
)

// ErrClosed is returned after [Core.Close].
var ErrClosed = fmt.Errorf("%w: it has been closed", ErrStale)

var errWithdrawn = fmt.Errorf("%w: its signing key was withdrawn", ErrInvalid)

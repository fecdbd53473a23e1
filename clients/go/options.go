package curfew

import (
	"log/slog"
	"time"

	"curfew.example/go/internal/settings"
)

// Option configures a [Verifier].
type Option func(*settings.Settings)

// FromEnv reads the variables that "curfew applications add" prints: CURFEW_URL, CURFEW_API_KEY (or CURFEW_KEY_FILE),
// CURFEW_AUDIENCE, CURFEW_ISSUER, and CURFEW_CA_FILE. CURFEW_URL and CURFEW_ISSUER are comma-separated lists. It also
// reads CURFEW_STALE and CURFEW_ACCEPT_SECONDS. Other options override the environment, regardless of their order.
func FromEnv() Option { return func(s *settings.Settings) { s.FromEnv = true } }

// WithNodes sets the URLs of the nodes. The default is http://127.0.0.1:7400.
func WithNodes(urls ...string) Option { return func(s *settings.Settings) { s.Nodes = urls } }

// WithAPIKey sets the API key, which needs the revocations:read scope.
func WithAPIKey(key string) Option { return func(s *settings.Settings) { s.APIKey = key } }

// WithAudience sets the audience that JWTs must have. The default, "curfew", matches only sessions that don't belong
// to an application.
func WithAudience(audience string) Option {
	return func(s *settings.Settings) { s.Audience = audience }
}

// WithIssuers sets the accepted issuers. They are only identifiers, and the verifier never connects to them. The
// default is the issuer that a node reports.
func WithIssuers(issuers ...string) Option { return func(s *settings.Settings) { s.Issuers = issuers } }

// WithCA sets the PEM certificates to trust, instead of the system's CAs, for connections to the nodes.
func WithCA(pem []byte) Option {
	text := string(pem)
	return func(s *settings.Settings) { s.CA = &text }
}

// WithLeeway sets the allowance for clock skew, from 0 to 10 seconds. The default is 5 seconds.
func WithLeeway(leeway time.Duration) Option { return func(s *settings.Settings) { s.Leeway = leeway } }

// WithLogger sets the logger for connection events. The default is [slog.Default].
func WithLogger(logger *slog.Logger) Option { return func(s *settings.Settings) { s.Logger = logger } }

// WithStale sets what the verifier does while it is stale. The default is [FailClosed].
func WithStale(mode StaleMode) Option { return func(s *settings.Settings) { s.Stale = &mode.value } }

// StaleMode specifies what a verifier does while it can't prove that it has received every revocation.
type StaleMode struct{ value settings.StaleMode }

// FailClosed rejects every JWT with [ErrStale].
func FailClosed() StaleMode { return StaleMode{} }

// AcceptUntil keeps accepting unexpired JWTs for this long after the lease expires, based on the revocations that are
// already known. The verifier can then accept a revoked JWT, so confirmed revocations report it as unbounded. The
// period must be from 1 second to 24 hours, and is rounded down to whole seconds.
func AcceptUntil(period time.Duration) StaleMode {
	return StaleMode{settings.StaleMode{Accept: true, Period: period}}
}

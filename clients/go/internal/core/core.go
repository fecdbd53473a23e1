// Package core decides whether to accept a JWT, and stores the state that nodes report. It performs no I/O.
//
// Verification checks the lease before it looks up revocations. Updates must use the opposite order: store the
// revocations, and then renew the lease.
package core

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/token"
)

// Policy specifies what every JWT must satisfy.
type Policy struct {
	// Issuers is empty if the issuer must be discovered from a node.
	Issuers  []string
	Audience string
	LeewayMs int64
	// AcceptSeconds is how long JWTs are still accepted after the lease expires. Zero fails closed.
	AcceptSeconds int64
}

// Core is the state of one verifier. It is safe for concurrent use.
type Core struct {
	Clock       *clock.Clock
	policy      Policy
	cache       cache
	keyRequests keyRequests

	mu          sync.RWMutex
	issuers     []string
	keys        token.Keys
	lease       Lease
	time        clusterTime
	revocations revocationSet
	watches     watchSet
	// epoch is incremented when the cluster ID changes.
	epoch  int
	closed bool
}

// Verified is an accepted JWT.
type Verified struct {
	Claims *token.Claims
	core   *Core
	epoch  int
}

// NowMs returns the verifier's estimate of cluster time.
func (v Verified) NowMs() int64 {
	v.core.mu.RLock()
	defer v.core.mu.RUnlock()
	return v.core.nowMs(v.core.Clock.Read())
}

// New returns a core that is stale until it receives keys and a lease.
func New(policy Policy, source clock.Source) *Core {
	return &Core{
		Clock:       clock.New(source),
		policy:      policy,
		keyRequests: keyRequests{requested: 1, wake: make(chan struct{}, 1)},
		issuers:     policy.Issuers,
		revocations: newRevocationSet(),
		watches:     watchSet{index: map[target]map[*watch]struct{}{}, limit: maxWatches},
	}
}

// Verify accepts a JWT or returns an error that wraps a [Rejection].
func (c *Core) Verify(jwt string) (Verified, error) {
	if claims := c.cache.get(jwt); claims != nil {
		return c.accept(claims)
	}
	parsed, key, err := c.parse(jwt)
	if err != nil {
		return Verified{}, err
	}
	// The signature check is slow, so it runs without the lock.
	claims, err := parsed.Verify(key, c.policy.Audience)
	if err != nil {
		return Verified{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	verified, err := c.accept(claims)
	if err == nil {
		c.cache.put(jwt, claims)
	}
	return verified, err
}

// Ready returns nil if the core can accept JWTs now.
func (c *Core) Ready() error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if err := c.checkFresh(c.Clock.Read()); err != nil || len(c.keys) > 0 {
		return err
	}
	return ErrStale
}

// Reset discards all state because the cluster ID has changed.
func (c *Core) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keys, c.lease, c.time, c.revocations = nil, Lease{}, clusterTime{}, newRevocationSet()
	c.Clock.SetClusterTime(0, c.Clock.Read())
	c.epoch++
	c.RequestKeys()
	c.checkWatches(everything)
}

// Close ends all watches and makes the core permanently stale.
func (c *Core) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.checkWatches(everything)
}

// Maintain ends the watches whose JWT or lease has expired, and deletes obsolete revocations. Call it frequently.
func (c *Core) Maintain() {
	c.expireWatches()
	for c.sweepBatch() {
	}
}

func (c *Core) parse(jwt string) (*token.Unverified, *token.Key, error) {
	parsed, parseErr := token.Parse(jwt)
	c.mu.RLock()
	defer c.mu.RUnlock()
	now := c.Clock.Read()
	if err := c.checkFresh(now); err != nil {
		return nil, nil, err
	}
	if parseErr != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrInvalid, parseErr)
	}
	key, err := c.findKey(parsed.KeyID, now)
	return parsed, key, err
}

// accept is the only code path that accepts a JWT. It runs every check whose result can change over time.
func (c *Core) accept(claims *token.Claims) (Verified, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	now := c.Clock.Read()
	if err := c.checkFresh(now); err != nil {
		return Verified{}, err
	}
	key, err := c.findKey(claims.Key.ID, now)
	switch {
	case err != nil:
	case !key.Equal(claims.Key):
		err = fmt.Errorf("%w: its signing key was replaced", ErrInvalid)
	case !slices.Contains(c.issuers, claims.Issuer):
		err = fmt.Errorf("%w: its issuer is not %s", ErrInvalid, strings.Join(c.issuers, " or "))
	case claims.NotBeforeMs > c.nowMs(now)+c.policy.LeewayMs:
		err = fmt.Errorf("%w: its iat or nbf is in the future", ErrInvalid)
	case c.hasExpired(claims.ExpiresMs, now):
		err = ErrExpired
	default:
		err = c.revocations.check(claims)
	}
	if err != nil {
		return Verified{}, err
	}
	return Verified{claims, c, c.epoch}, nil
}

func (c *Core) checkFresh(now clock.Reading) error {
	if c.closed {
		return ErrClosed
	}
	if !(c.lease.ValidAt(now) || c.acceptsWhileStale(now)) || len(c.issuers) == 0 {
		return ErrStale
	}
	return nil
}

package core

import (
	"fmt"
	"math"
	"sync"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/token"
)

// Unknown key IDs trigger at most one fetch in this interval, because anyone can send them.
const unknownKeyIntervalUs = 30_000_000

// keyRequests numbers the requests for a JWKS fetch. A fetch is pending while completed is less than requested.
type keyRequests struct {
	mu                   sync.Mutex
	requested, completed int
	nextUnknownUs        int64
	wake                 chan struct{}
}

// KeySet is the result of a JWKS fetch.
type KeySet struct {
	Keys token.Keys
	// Issuer is the issuer that the node reported, if it had to be discovered.
	Issuer string
	// Stale is true if the node may be missing keys.
	Stale bool
	// Final is true for a fake's keys, which never change, so an unknown key ID must not wait for a fetch.
	Final bool
}

// RequestKeys makes a fetch pending.
func (c *Core) RequestKeys() {
	c.keyRequests.mu.Lock()
	defer c.keyRequests.mu.Unlock()
	c.keyRequests.add()
}

// KeysRequested returns a channel that receives a value after a fetch is requested.
func (c *Core) KeysRequested() <-chan struct{} { return c.keyRequests.wake }

// KeyRequest returns the number of the latest request. Call it before a fetch, and pass the result to [Core.SetKeys].
func (c *Core) KeyRequest() int {
	c.keyRequests.mu.Lock()
	defer c.keyRequests.mu.Unlock()
	return c.keyRequests.requested
}

// DiscoversIssuer reports whether the issuer must be fetched along with the keys.
func (c *Core) DiscoversIssuer() bool { return len(c.policy.Issuers) == 0 }

// SetKeys stores fetched keys, unless a newer request has made them outdated. Keys from a stale node are used only if
// there are no others, and they leave the fetch pending.
func (c *Core) SetKeys(request int, set KeySet) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keyRequests.mu.Lock()
	defer c.keyRequests.mu.Unlock()
	if request != c.keyRequests.requested || (set.Stale && len(c.keys) > 0) {
		return
	}
	c.keys = set.Keys
	if !set.Stale {
		c.keyRequests.completed = request
	}
	if set.Final {
		c.keyRequests.nextUnknownUs = math.MaxInt64
	}
	if set.Issuer != "" && (len(c.issuers) == 0 || c.issuers[0] != set.Issuer) {
		// JWTs from the previous issuer are still in use.
		c.issuers = append([]string{set.Issuer}, c.issuers[:min(1, len(c.issuers))]...)
	}
}

func (c *Core) findKey(id string, now clock.Reading) (*token.Key, error) {
	if c.revocations.has(ScopeKey, id) {
		return nil, errWithdrawn
	}
	if key := c.keys[id]; key != nil {
		return key, nil
	}
	if c.keyRequests.addForUnknownKey(now) {
		return nil, fmt.Errorf("%w: it is fetching the cluster's keys", ErrStale)
	}
	return nil, fmt.Errorf("%w: its signing key is unknown", ErrInvalid)
}

func (r *keyRequests) addForUnknownKey(now clock.Reading) (pending bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.BootUs >= r.nextUnknownUs {
		r.nextUnknownUs = now.BootUs + unknownKeyIntervalUs
		r.add()
	}
	return r.completed < r.requested
}

func (r *keyRequests) add() {
	r.requested++
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

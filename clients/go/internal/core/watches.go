package core

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"curfew.example/go/internal/clock"
)

const maxWatches = 200_000

type watch struct {
	Verified
	cancel context.CancelCauseFunc
}

// watchSet indexes each watch by its session, by its user, and under everything.
type watchSet struct {
	index map[target]map[*watch]struct{}
	// No watched JWT expires before nextExpiryMs.
	nextExpiryMs int64
	limit        int
}

// Watch returns a context that is canceled, with a [Rejection] as the cause, when the JWT is no longer accepted.
func (c *Core) Watch(parent context.Context, verified Verified) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	w := &watch{verified, cancel}
	if err := c.addWatch(w); err != nil {
		cancel(err)
	} else {
		context.AfterFunc(ctx, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.watches.end(w, nil)
		})
	}
	return ctx, func() { cancel(nil) }
}

func (c *Core) addWatch(w *watch) error {
	if w.core != c {
		return fmt.Errorf("%w: the session did not come from this verifier", ErrInvalid)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkWatch(w, c.Clock.Read()); err != nil {
		return err
	}
	if len(c.watches.index[everything]) >= c.watches.limit {
		return fmt.Errorf("%w: it has reached its limit of %d watches", ErrStale, c.watches.limit)
	}
	for _, key := range w.targets() {
		if c.watches.index[key] == nil {
			c.watches.index[key] = map[*watch]struct{}{}
		}
		c.watches.index[key][w] = struct{}{}
	}
	c.watches.nextExpiryMs = min(c.watches.nextExpiryMs, w.Claims.ExpiresMs)
	return nil
}

// checkWatch checks the lease last, so that a client isn't told to retry with a JWT that is known to be invalid.
func (c *Core) checkWatch(w *watch, now clock.Reading) error {
	switch {
	case c.closed:
		return ErrClosed
	case w.epoch != c.epoch:
		return fmt.Errorf("%w: the cluster was restored or replaced", ErrRevoked)
	case c.revocations.has(ScopeKey, w.Claims.Key.ID):
		return errWithdrawn
	case c.hasExpired(w.Claims.ExpiresMs, now):
		return ErrExpired
	default:
		return cmp.Or(c.revocations.check(w.Claims), c.checkFresh(now))
	}
}

func (c *Core) checkWatches(key target) {
	now := c.Clock.Read()
	for w := range c.watches.index[key] {
		if err := c.checkWatch(w, now); err != nil {
			c.watches.end(w, err)
		}
	}
}

// expireWatches is polled because Go's timers follow neither cluster time nor time spent suspended.
func (c *Core) expireWatches() {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.Clock.Read()
	if c.checkFresh(now) != nil {
		c.checkWatches(everything)
	}
	if !c.hasExpired(c.watches.nextExpiryMs, now) {
		return
	}
	c.watches.nextExpiryMs = math.MaxInt64
	for w := range c.watches.index[everything] {
		if c.hasExpired(w.Claims.ExpiresMs, now) {
			c.watches.end(w, ErrExpired)
		} else {
			c.watches.nextExpiryMs = min(c.watches.nextExpiryMs, w.Claims.ExpiresMs)
		}
	}
}

func (s *watchSet) end(w *watch, cause error) {
	w.cancel(cause)
	for _, key := range w.targets() {
		if delete(s.index[key], w); len(s.index[key]) == 0 {
			delete(s.index, key)
		}
	}
}

func (w *watch) targets() [3]target {
	return [3]target{{ScopeSession, w.Claims.SessionID}, {ScopeUser, w.Claims.UserID}, everything}
}

// watchTarget returns the index key of the watches that a revocation may cover.
func watchTarget(r Revocation) target {
	switch r.Scope {
	case ScopeSession, ScopeChange:
		return target{ScopeSession, r.ID}
	case ScopeUser:
		return target{ScopeUser, r.ID}
	default:
		return everything
	}
}

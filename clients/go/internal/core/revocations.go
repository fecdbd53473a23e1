package core

import (
	"container/heap"
	"fmt"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/token"
)

const (
	// A cluster retains about 2,000,000, but a verifier retains them longer and can hold three times as many.
	maxRevocations = 8_000_000
	// Sweeping in batches limits how long verification is blocked.
	sweepBatchSize = 1_000
)

// ErrFull means that a revocation could not be stored, so the lease must not be renewed.
var ErrFull = fmt.Errorf("%w: it has reached its limit on stored revocations", ErrStale)

// Scope specifies which JWTs a revocation covers.
type Scope int

// The scopes of the feed protocol.
const (
	ScopeSession Scope = iota
	ScopeUser
	ScopeAll
	ScopeKey
	ScopeChange
	ScopeApplication
)

// Revocation is a revocation from the feed.
type Revocation struct {
	Scope Scope
	// ID identifies the session, user, application, or key.
	ID string
	// Below is the cutoff for the rev claim or, with ScopeChange, for the curfew_change claim.
	Below int64
	// Except is a session that a user's cutoff does not cover.
	Except   string
	RetainMs int64
}

// Store makes revocations visible to all goroutines and ends the watches that they cover.
func (c *Core) Store(revocations ...Revocation) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.Clock.Read()
	affected := map[target]bool{}
	for _, revocation := range revocations {
		if c.revocations.add(revocation, now) {
			affected[watchTarget(revocation)] = true
			continue
		}
		err = ErrFull
		for w := range c.watches.index[watchTarget(revocation)] {
			c.watches.end(w, err)
		}
	}
	for target := range affected {
		c.checkWatches(target)
	}
	return err
}

// RevocationCount returns the number of stored revocations.
func (c *Core) RevocationCount() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.revocations.entries)
}

func (c *Core) sweepBatch() (more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.revocations.sweep(c.Clock.Read().BootUs-(c.policy.LeewayMs+c.lease.MaxStalenessMs)*1000, c.keys)
}

type target struct {
	scope Scope
	id    string
}

var everything = target{scope: ScopeAll}

// entry merges all revocations of one target.
type entry struct {
	untilUs int64
	// below is the highest cutoff. It applies to all sessions other than except, for which exceptBelow applies.
	below, exceptBelow int64
	except             string
}

type revocationSet struct {
	entries map[target]entry
	// deadlines has one element per entry.
	deadlines deadlineHeap
	limit     int
}

func newRevocationSet() revocationSet {
	return revocationSet{entries: map[target]entry{}, limit: maxRevocations}
}

func (s *revocationSet) add(r Revocation, now clock.Reading) bool {
	key := target{r.Scope, r.ID}
	e, exists := s.entries[key]
	e.untilUs = max(e.untilUs, now.BootUs+r.RetainMs*1000+clock.Drift(r.RetainMs*1000))
	if !exists {
		if len(s.entries) >= s.limit {
			return false
		}
		heap.Push(&s.deadlines, deadline{e.untilUs, key})
	}
	switch {
	case r.Except == e.except:
		e.below = max(e.below, r.Below)
	case r.Below > e.below:
		e.below, e.except, e.exceptBelow = r.Below, r.Except, e.below
	default:
		e.exceptBelow = max(e.exceptBelow, r.Below)
	}
	s.entries[key] = e
	return true
}

func (s *revocationSet) has(scope Scope, id string) bool {
	_, ok := s.entries[target{scope, id}]
	return ok
}

func (s *revocationSet) check(claims *token.Claims) error {
	user := s.entries[target{ScopeUser, claims.UserID}]
	cutoff := user.below
	if claims.SessionID == user.except {
		cutoff = user.exceptBelow
	}
	cutoff = max(cutoff, s.entries[target{ScopeApplication, claims.ClientID}].below)
	if s.has(ScopeSession, claims.SessionID) || claims.Rev < max(cutoff, s.entries[everything].below) {
		return ErrRevoked
	}
	if claims.Change < s.entries[target{ScopeChange, claims.SessionID}].below {
		return ErrChanged
	}
	return nil
}

// sweep deletes a batch of the entries that expired by horizonUs. A withdrawn key is retained while it is published,
// because an attacker who has the key can sign JWTs with any expiration time.
func (s *revocationSet) sweep(horizonUs int64, published token.Keys) (more bool) {
	var retained []deadline
	examined := 0
	for ; examined < sweepBatchSize && len(s.deadlines) > 0 && s.deadlines[0].untilUs <= horizonUs; examined++ {
		key := heap.Pop(&s.deadlines).(deadline).target
		if e := s.entries[key]; e.untilUs > horizonUs || (key.scope == ScopeKey && published[key.id] != nil) {
			retained = append(retained, deadline{e.untilUs, key})
		} else {
			delete(s.entries, key)
		}
	}
	for _, d := range retained {
		heap.Push(&s.deadlines, d)
	}
	return examined == sweepBatchSize
}

type deadline struct {
	untilUs int64
	target  target
}

type deadlineHeap []deadline

func (h deadlineHeap) Len() int           { return len(h) }
func (h deadlineHeap) Less(i, j int) bool { return h[i].untilUs < h[j].untilUs }
func (h deadlineHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *deadlineHeap) Push(d any)        { *h = append(*h, d.(deadline)) }

func (h *deadlineHeap) Pop() any {
	last := len(*h) - 1
	d := (*h)[last]
	(*h)[last], *h = deadline{}, (*h)[:last]
	return d
}

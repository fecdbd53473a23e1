package feed

import (
	"slices"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/core"
)

const (
	maxAnchorAgeUs = 120_000_000
	maxAnchors     = 16
	maxRequests    = 8
)

// anchor relates a node's boot clock to ours: the node's clock read bootMs at some point after sent.
type anchor struct {
	sent   clock.Reading
	bootID string
	bootMs int64
}

func (a anchor) youngerThan(ageUs int64, now clock.Reading) bool {
	return a.sent.Jumps == now.Jumps && now.BootUs-a.sent.BootUs <= ageUs
}

type request struct {
	nonce string
	sent  clock.Reading
}

// anchorSet holds the anchors, oldest first, and the outstanding requests that may produce more.
type anchorSet struct {
	anchors  []anchor
	requests []request
}

func (s *anchorSet) expect(nonce string, now clock.Reading) {
	if len(s.requests) == maxRequests {
		s.requests = s.requests[1:]
	}
	s.requests = append(s.requests, request{nonce, now})
}

// add stores an anchor if the response echoes an outstanding nonce, and reports whether it does.
func (s *anchorSet) add(nonce string, f freshness, now clock.Reading) bool {
	i := slices.IndexFunc(s.requests, func(r request) bool { return r.nonce == nonce && r.sent.Jumps == now.Jumps })
	if i < 0 {
		return false
	}
	s.anchors = slices.DeleteFunc(s.anchors, func(a anchor) bool { return !a.youngerThan(maxAnchorAgeUs, now) })
	s.anchors = append(s.anchors, anchor{s.requests[i].sent, f.bootID, f.bootMs})
	s.requests = slices.Delete(s.requests, i, i+1)
	if len(s.anchors) > maxAnchors {
		s.evict()
	}
	return true
}

// evict removes the anchor whose neighbors are closest together. It keeps the oldest, which a delayed stream needs.
func (s *anchorSet) evict() {
	gap := func(i int) int64 { return s.anchors[i+1].sent.BootUs - s.anchors[i-1].sent.BootUs }
	smallest := 1
	for i := 2; i < len(s.anchors)-1; i++ {
		if gap(i) < gap(smallest) {
			smallest = i
		}
	}
	s.anchors = slices.Delete(s.anchors, smallest, smallest+1)
}

// lease calculates the longest lease that a heartbeat proves. It never depends on when the heartbeat arrived.
func (s *anchorSet) lease(f freshness, now clock.Reading) (core.Lease, bool) {
	if !f.fresh || f.bootMs < f.stalenessMs {
		return core.Lease{}, false
	}
	asOfUs := int64(-1)
	for _, a := range s.anchors {
		// An anchor from after the heartbeat proves nothing, because the node may have been paused in between.
		if a.bootID == f.bootID && a.bootMs <= f.bootMs && a.youngerThan(maxAnchorAgeUs, now) {
			elapsedUs := (f.bootMs - f.stalenessMs - a.bootMs) * 1000
			asOfUs = max(asOfUs, a.sent.BootUs+elapsedUs-clock.Drift(elapsedUs))
		}
	}
	asOfUs = min(asOfUs, now.BootUs)
	untilUs := asOfUs + f.maxStalenessMs*1000 - clock.Drift(f.maxStalenessMs*1000)
	return core.Lease{AsOfUs: asOfUs, UntilUs: untilUs, Acquired: now, MaxStalenessMs: f.maxStalenessMs}, asOfUs >= 0
}

// Package feed applies the messages of the revocation feed to a core, in the order that
// verifier/docs/feed-protocol.md requires. It performs no I/O.
package feed

import (
	"errors"
	"fmt"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/core"
	"curfew.example/go/internal/sse"
)

// Tracker is the protocol state of one verifier. It is not safe for concurrent use.
type Tracker struct {
	core     *core.Core
	anchors  anchorSet
	parser   sse.Parser
	stream   *Stream
	cluster  string
	position position
	// Until the list is complete, the lease is not renewed and nothing is acknowledged.
	complete bool
	// requiredIndex is the index that the list must reach to be complete.
	requiredIndex int64
	// paging is true between the pages of a list.
	paging bool
	// forceTime is true after a resync, because cluster time may have been set back.
	forceTime bool
}

// NewTracker returns a tracker that needs the list.
func NewTracker(c *core.Core) *Tracker { return &Tracker{core: c} }

// NeedsList reports whether the entire list must be fetched.
func (t *Tracker) NeedsList() bool { return !t.complete }

// Position returns where to resume the stream. It is meaningful only if the list is complete.
func (t *Tracker) Position() string { return t.position.String() }

// Expect must be called before a request with this nonce is sent.
func (t *Tracker) Expect(nonce string) { t.anchors.expect(nonce, t.core.Clock.Read()) }

// DiscardPosition makes the list incomplete.
func (t *Tracker) DiscardPosition() { t.position, t.complete, t.paging = position{}, false, false }

// ApplyPage processes a page of the list and returns the next cursor, if any. After an error, start again from the
// first page.
func (t *Tracker) ApplyPage(body string) (cursor string, err error) {
	continued := t.paging
	t.paging = false
	m := parseMessage(body)
	f, end, revocations := m.freshness(), m.position(), m.revocations()
	nonce, cursor := m.OptionalString("nonce"), m.OptionalString("next_cursor")
	m.Require(m.Object["next_cursor"] != "", "next_cursor")
	now := t.core.Clock.Read()
	switch {
	case m.Err != nil:
		return "", fmt.Errorf("malformed revocation list: %w", m.Err)
	case !t.anchors.add(nonce, f, now):
		return "", errors.New("the revocation list does not echo its nonce, so it may have come from a cache")
	case (continued || t.stream != nil) && end.cluster != t.cluster:
		return "", errors.New("the revocation list is from a different cluster")
	}
	t.setCluster(end.cluster)
	if err := t.core.Store(revocations...); err != nil {
		t.DiscardPosition()
		return "", err
	}
	t.observeTime(f, now)
	if t.paging = cursor != ""; t.paging {
		return cursor, nil
	}
	if end.index < t.requiredIndex {
		return "", errors.New("the node's revocation list is behind the stream")
	}
	t.complete, t.requiredIndex = true, 0
	t.position = position{end.cluster, max(end.index, t.position.index)}
	return "", nil
}

func (t *Tracker) requireList(index int64) {
	t.DiscardPosition()
	t.requiredIndex = max(t.requiredIndex, index)
}

func (t *Tracker) setCluster(cluster string) {
	if t.cluster != "" && t.cluster != cluster {
		t.core.Reset()
		t.DiscardPosition()
		t.requiredIndex = 0
	}
	t.cluster = cluster
}

func (t *Tracker) observeTime(f freshness, now clock.Reading) {
	t.core.ObserveTime(f.clusterMs, now, t.forceTime)
	t.forceTime = false
}

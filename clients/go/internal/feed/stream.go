package feed

import (
	"errors"
	"time"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/sse"
)

// Timeouts are derived from the heartbeat interval, so it is capped.
const maxHeartbeatMs = 20_000

// Stream is the state of a stream that has sent its hello event.
type Stream struct {
	HeartbeatInterval time.Duration
	// Healthy is true once a heartbeat has renewed the lease.
	Healthy bool
	// LastEventUs and LastRenewalUs are times on the boot clock.
	LastEventUs, LastRenewalUs int64

	subscriber, bootID string
	// applied is the highest index that needs an acknowledgment, and reached is the highest index in any event.
	applied, reached         progress
	confirmIndex, ackedIndex int64
}

type progress struct{ index, sinceUs int64 }

func (p *progress) advance(index int64, now clock.Reading) {
	if index > p.index {
		*p = progress{index, now.BootUs}
	}
}

// Stream returns the open stream, or nil before its hello event.
func (t *Tracker) Stream() *Stream { return t.stream }

// CloseStream discards the state of the stream, including any incomplete event.
func (t *Tracker) CloseStream() {
	t.parser, t.stream = sse.Parser{}, nil
	if !t.complete {
		t.DiscardPosition()
	}
}

// ApplyStream processes bytes from the stream. After an error, the caller must disconnect.
func (t *Tracker) ApplyStream(chunk []byte) error {
	err := t.parser.Parse(chunk, t.applyEvent)
	if err != nil {
		t.CloseStream()
	}
	return err
}

func (t *Tracker) applyEvent(event sse.Event) (err error) {
	isHello := event.Name == "hello"
	if isHello != (t.stream == nil) {
		return errors.New("the stream must begin with exactly one hello event")
	}
	id, ok := parsePosition(event.ID)
	if event.HasID && (!ok || (!isHello && id.cluster != t.cluster)) {
		return errors.New("an event's ID is not a position in this cluster")
	}
	now := t.core.Clock.Read()
	switch event.Name {
	case "hello":
		err = t.applyHello(parseMessage(event.Data), id, now)
	case "heartbeat":
		err = t.applyHeartbeat(parseMessage(event.Data), now)
	case "revocation":
		err = t.applyRevocations(parseMessage(event.Data), now)
	case "confirm":
		err = t.applyConfirm(parseMessage(event.Data), now)
	case "resync":
		err = t.applyResync(parseMessage(event.Data))
	case "keys":
		t.core.RequestKeys()
	}
	if err != nil {
		return err
	}
	t.stream.LastEventUs = now.BootUs
	if event.HasID {
		t.position = id
	}
	return nil
}

func (t *Tracker) applyHello(m message, id position, now clock.Reading) error {
	f, cluster, nonce := m.freshness(), m.String("cluster"), m.OptionalString("nonce")
	stream := &Stream{
		HeartbeatInterval: time.Duration(min(m.Integer("heartbeat_ms"), maxHeartbeatMs)) * time.Millisecond,
		subscriber:        m.String("subscriber"),
		bootID:            f.bootID,
		reached:           progress{sinceUs: now.BootUs},
	}
	hasID := id != position{}
	if m.Require(cluster != "" && (!hasID || id.cluster == cluster), "cluster"); m.Err != nil {
		return m.Err
	}
	t.setCluster(cluster)
	t.stream = stream
	t.anchors.add(nonce, f, now)
	t.observeTime(f, now)
	// Without an ID, a resync follows, so the index must not be acknowledged.
	if hasID {
		stream.applied.advance(min(f.index, id.index), now)
	}
	t.renew(f, now)
	return nil
}

func (t *Tracker) applyHeartbeat(m message, now clock.Reading) error {
	f := m.freshness()
	if m.Err != nil {
		return m.Err
	}
	t.stream.reached.advance(f.index, now)
	t.observeTime(f, now)
	if t.renew(f, now) {
		t.stream.Healthy = true
	}
	return nil
}

func (t *Tracker) renew(f freshness, now clock.Reading) bool {
	lease, ok := t.anchors.lease(f, now)
	if !ok || !t.complete {
		return false
	}
	t.core.Renew(lease)
	if !lease.ValidAt(now) {
		return false
	}
	t.stream.LastRenewalUs = now.BootUs
	return true
}

func (t *Tracker) applyRevocations(m message, now clock.Reading) error {
	index, revocations := m.Integer("index"), m.revocations()
	if m.Err != nil {
		return m.Err
	}
	if err := t.core.Store(revocations...); err != nil {
		t.requireList(index)
		return err
	}
	t.stream.applied.advance(index, now)
	return nil
}

func (t *Tracker) applyConfirm(m message, now clock.Reading) error {
	index := m.Integer("index")
	if m.Err != nil {
		return m.Err
	}
	t.stream.applied.advance(index, now)
	t.stream.confirmIndex = max(t.stream.confirmIndex, index)
	return nil
}

func (t *Tracker) applyResync(m message) error {
	resume := m.position()
	if m.Require(resume.cluster == t.cluster, "position"); m.Err != nil {
		return m.Err
	}
	// A response to an earlier request could still contain the old cluster time.
	t.anchors.requests, t.forceTime = nil, true
	t.requireList(resume.index)
	return nil
}

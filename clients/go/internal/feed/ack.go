package feed

import (
	"errors"
	"slices"
)

const anchorRefreshUs = 30_000_000

// Urgency specifies when an acknowledgment is due.
type Urgency int

const (
	// AckNone means that nothing needs to be acknowledged, or that nothing may be.
	AckNone Urgency = iota
	// AckLater means that there are new revocations, but no caller is waiting.
	AckLater
	// AckForAnchor means that the response is needed now as a new anchor.
	AckForAnchor
	// AckForConfirm means that a caller is waiting.
	AckForConfirm
)

// Ack is the body of an acknowledgment request.
type Ack struct {
	Subscriber string `json:"subscriber"`
	Index      int64  `json:"index"`
	HeldMs     int64  `json:"held_ms"`
	Nonce      string `json:"nonce"`
}

// AckUrgency returns when the next acknowledgment is due.
func (t *Tracker) AckUrgency() Urgency {
	s, now := t.stream, t.core.Clock.Read()
	isRecent := func(a anchor) bool { return a.bootID == s.bootID && a.youngerThan(anchorRefreshUs, now) }
	switch {
	case s == nil || !t.complete:
		return AckNone
	case s.confirmIndex > s.ackedIndex:
		return AckForConfirm
	case !slices.ContainsFunc(t.anchors.anchors, isRecent):
		return AckForAnchor
	case s.applied.index > s.ackedIndex:
		return AckLater
	default:
		return AckNone
	}
}

// NextAck returns the acknowledgment to send. The urgency must not be [AckNone].
func (t *Tracker) NextAck(nonce string) Ack {
	s := t.stream
	next := s.applied
	if next.index <= min(s.ackedIndex, s.reached.index) {
		next = s.reached
	}
	return Ack{s.subscriber, next.index, (t.core.Clock.Read().BootUs - next.sinceUs) / 1000, nonce}
}

// ApplyAck processes the response to an acknowledgment.
func (t *Tracker) ApplyAck(ack Ack, body string) error {
	m := parseMessage(body)
	f, nonce := m.freshness(), m.OptionalString("nonce")
	switch {
	case m.Err != nil:
		return m.Err
	case !t.anchors.add(nonce, f, t.core.Clock.Read()):
		return errors.New("the response does not echo an outstanding nonce")
	case t.stream == nil || f.bootID != t.stream.bootID:
		return errors.New("the response is not from the node that serves the stream")
	}
	t.stream.ackedIndex = max(t.stream.ackedIndex, ack.Index)
	return nil
}

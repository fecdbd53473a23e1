package follower

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"sync"
	"time"

	"curfew.example/go/internal/feed"
)

const (
	checkInterval = 50 * time.Millisecond
	// A delayed stream is closed after this much additional silence, even if no node is fresher.
	maxSilence = 30 * time.Second
	// An acknowledgment that no caller is waiting for is delayed by up to this many heartbeat intervals.
	ackDelayHeartbeats = 16
	ackRetryDelay      = time.Second
)

var errResync = errors.New("the node cannot resume the stream, so the revocation list must be fetched again")

// subscription reads one stream. Its event loop owns all state, and other goroutines report to it through channels.
type subscription struct {
	*Follower
	node           string
	openedUs       int64
	tasks          sync.WaitGroup
	healthy, stale bool

	// ackDone is nil unless an acknowledgment is in flight.
	ackDone           chan ackResult
	ackAt, ackRetryAt time.Time
	ackFailing        bool

	// fresherNode is nil unless a search is running.
	fresherNode chan string
	stopSearch  context.CancelFunc
}

type ackResult struct {
	ack  feed.Ack
	body string
	err  error
}

// run returns the reason that the stream ended.
func (s *subscription) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer s.tasks.Wait()
	defer cancel(nil)
	query := url.Values{"after": {s.tracker.Position()}, "ack": {"1"}, "stale": {"fail_closed"}, "nonce": {s.newNonce()}}
	if seconds := s.core.AcceptSeconds(); seconds > 0 {
		query.Set("stale", "accept")
		query.Set("accept_seconds", fmt.Sprint(seconds))
	}
	response, err := s.client.open(ctx, request{node: s.node, path: "/v1/revocations/stream", query: query})
	if err != nil {
		return err
	}
	s.openedUs = s.core.Clock.Read().BootUs
	chunks := make(chan []byte)
	s.tasks.Go(func() { cancel(readChunks(ctx, response.Body, chunks)) })
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			err = context.Cause(ctx)
		case chunk := <-chunks:
			err = s.apply(chunk)
		case result := <-s.ackDone:
			s.finishAck(result)
		case node := <-s.fresherNode:
			err = &fresherNodeError{node}
		case <-ticker.C:
			s.logStaleness()
			err = s.searchWhileDelayed(ctx)
		}
		if err != nil {
			return err
		}
		s.ackIfDue(ctx)
	}
}

func readChunks(ctx context.Context, body io.ReadCloser, chunks chan<- []byte) error {
	defer body.Close()
	buffer := make([]byte, 32<<10)
	for {
		n, err := body.Read(buffer)
		select {
		case chunks <- bytes.Clone(buffer[:n]):
		case <-ctx.Done():
			return ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("the stream ended: %w", err)
		}
	}
}

func (s *subscription) apply(chunk []byte) error {
	if err := s.tracker.ApplyStream(chunk); err != nil {
		return fmt.Errorf("cannot process an event: %w", err)
	}
	if s.tracker.NeedsList() {
		return errResync
	}
	if stream := s.tracker.Stream(); stream != nil && stream.Healthy && !s.healthy {
		s.healthy, s.failures, s.switches = true, 0, 0
		s.feedErrors.reset()
		s.logger.Info("following the revocation feed", "node", s.node)
	}
	return nil
}

// logStaleness reports outages during which the stream stays open, such as a loss of quorum.
func (s *subscription) logStaleness() {
	now := s.core.Clock.Read()
	stale := !s.core.Lease().ValidAt(now) && microseconds(now.BootUs-s.openedUs) > time.Second
	if stale && !s.stale {
		s.feedErrors.record(s.node, errors.New("the node is unresponsive or not up to date, so the verifier is stale"))
	} else if s.stale && !stale {
		s.feedErrors.reset()
		s.logger.Info("the verifier is fresh again", "node", s.node)
	}
	s.stale = stale
}

func (s *subscription) ackIfDue(ctx context.Context) {
	urgency, now := s.tracker.AckUrgency(), time.Now()
	if urgency == feed.AckNone || s.ackDone != nil || now.Before(s.ackRetryAt) {
		return
	}
	if s.ackAt.IsZero() {
		s.ackAt = now.Add(jitter(ackDelayHeartbeats * s.tracker.Stream().HeartbeatInterval))
	}
	if urgency == feed.AckLater && now.Before(s.ackAt) {
		return
	}
	ack, done := s.tracker.NextAck(s.newNonce()), make(chan ackResult, 1)
	s.ackDone, s.ackAt = done, time.Time{}
	s.tasks.Go(func() {
		result, r := ackResult{ack: ack}, request{node: s.node, path: "/v1/revocations/ack"}
		if r.body, result.err = json.Marshal(ack); result.err == nil {
			result.body, _, result.err = s.client.fetch(ctx, r, maxMessageBytes)
		}
		done <- result
	})
}

func (s *subscription) finishAck(result ackResult) {
	err := result.err
	if err == nil {
		err = s.tracker.ApplyAck(result.ack, result.body)
	}
	if err != nil {
		s.ackRetryAt = time.Now().Add(jitter(ackRetryDelay))
		if !s.ackFailing {
			s.logger.Warn("cannot acknowledge revocations", "node", s.node, "error", err)
		}
	}
	s.ackDone, s.ackFailing = nil, err != nil
}

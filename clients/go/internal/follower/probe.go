package follower

import (
	"context"
	"errors"
	"net/url"
	"time"

	"curfew.example/go/internal/feed"
	"curfew.example/go/internal/strictjson"
)

const (
	minProbeDelay   = 50 * time.Millisecond
	maxProbeDelay   = 4 * time.Second
	minProbeTimeout = 500 * time.Millisecond
	// A wait that ends later than this indicates that our own process is short of CPU time.
	maxOversleep = 100 * time.Millisecond
	// probeMargin is how far ahead a node must be to count as fresher, and how long the stream then has to recover.
	probeMargin = 250 * time.Millisecond
)

type fresherNodeError struct{ node string }

func (e *fresherNodeError) Error() string { return "the stream is delayed; switching to " + e.node }

// searchWhileDelayed runs a search for a fresher node for as long as the stream fails to renew the lease. The stream
// stays open in the meantime, because closing it makes confirmed revocations wait for a full lease.
func (s *subscription) searchWhileDelayed(ctx context.Context) error {
	delayed, err := s.isDelayed()
	if delayed && s.fresherNode == nil {
		found, position := make(chan string, 1), s.tracker.Position()
		searchCtx, stop := context.WithCancel(ctx)
		s.fresherNode, s.stopSearch = found, stop
		s.tasks.Go(func() { s.search(searchCtx, position, found) })
	} else if !delayed && s.fresherNode != nil {
		s.stopSearch()
		s.fresherNode = nil
	}
	return err
}

func (s *subscription) isDelayed() (bool, error) {
	now, lease, stream := s.core.Clock.Read(), s.core.Lease(), s.tracker.Stream()
	if stream == nil {
		stream = &feed.Stream{}
	}
	since := func(us int64) time.Duration { return microseconds(now.BootUs - max(us, s.openedUs)) }
	maxStaleness := microseconds(lease.MaxStalenessMs * 1000)
	timeout := max(3*stream.HeartbeatInterval, time.Second)
	if maxStaleness > 0 {
		// Start searching while the lease is still valid, but tolerate a heartbeat that is slightly late.
		timeout = max(min(timeout, maxStaleness/2), stream.HeartbeatInterval+500*time.Millisecond)
	}
	if since(stream.LastEventUs) > timeout+maxSilence {
		return false, errors.New("the node stopped sending events")
	}
	silent := since(stream.LastEventUs) > timeout
	// If switching nodes hasn't helped, stay longer with each one.
	notRenewing := since(stream.LastRenewalUs) > max(timeout, backoff(timeout, 8*time.Second, s.switches))
	lagging := s.healthy && microseconds(now.BootUs-lease.AsOfUs) > max(timeout, maxStaleness*5/8)
	return silent || notRenewing || lagging, nil
}

// search probes the nodes until it finds a fresher one or ctx is canceled.
func (f *Follower) search(ctx context.Context, position string, found chan<- string) {
	nodes, timeout := f.orderedNodes(), minProbeTimeout
	for round := 0; ctx.Err() == nil; round++ {
		delay := backoff(minProbeDelay, maxProbeDelay, round)
		sleepOnTime := func(d time.Duration) bool {
			start := time.Now()
			return sleep(ctx, d) && (time.Since(start) <= d+maxOversleep || delay == maxProbeDelay)
		}
		if !sleepOnTime(jitter(delay)) {
			continue
		}
		// The current node is probably hung, so probe it only as a last resort. Its connection alone may be broken.
		candidates := nodes[1:]
		if len(candidates) == 0 || !f.core.Lease().ValidAt(f.core.Clock.Read()) {
			candidates = append(candidates, nodes[0])
		}
		for _, node := range candidates {
			if f.isFresher(ctx, node, position, timeout) {
				if sleepOnTime(f.recoveryTime()) {
					found <- node
					return
				}
				break
			}
		}
		if len(candidates) == len(nodes) {
			timeout = min(2*timeout, requestTimeout)
		}
	}
}

// isFresher compares a node's staleness with ours at the time of the request.
func (f *Follower) isFresher(ctx context.Context, node, position string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	sentUs := f.core.Clock.Read().BootUs
	r := request{node: node, path: "/v1/revocations", query: url.Values{"limit": {"1"}, "after": {position}}}
	body, _, err := f.client.fetch(ctx, r, maxPageBytes)
	if err != nil {
		f.logger.Debug("probe failed", "node", node, "error", err)
		return false
	}
	page := strictjson.ParseFields(body, feed.MaxDepth)
	fresh, stalenessUs := page.Bool("fresh"), page.Integer("staleness_ms")*1000
	return page.Err == nil && fresh && sentUs-f.core.Lease().AsOfUs > stalenessUs+probeMargin.Microseconds()
}

func (f *Follower) recoveryTime() time.Duration {
	if lease, now := f.core.Lease(), f.core.Clock.Read(); lease.ValidAt(now) {
		return min(probeMargin, microseconds(lease.UntilUs-now.BootUs)/2)
	}
	return probeMargin
}

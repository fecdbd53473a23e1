// Package follower keeps a core up to date by following the revocation feed of one node at a time.
package follower

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"curfew.example/go/internal/core"
	"curfew.example/go/internal/feed"
)

const (
	maxListPages = 10_000
	// maintenanceInterval limits how long a watch outlasts its lease.
	maintenanceInterval = 50 * time.Millisecond
	failoverDelay       = 50 * time.Millisecond
)

// Config specifies how to reach the cluster.
type Config struct {
	Nodes       []string
	Credentials *Credentials
	Logger      *slog.Logger
}

// Follower performs all of a verifier's I/O.
type Follower struct {
	core   *core.Core
	client *client
	logger *slog.Logger
	nodes  []string
	// current is the index of the node that is being followed.
	current               atomic.Int64
	feedErrors, keyErrors *nodeErrors

	// Only the followNodes goroutine uses these fields. The counters are reset by a healthy stream.
	tracker            *feed.Tracker
	failures, switches int
}

// New returns a follower that tries the nodes in random order, which spreads verifiers across the cluster.
func New(c *core.Core, config Config) *Follower {
	nodes := slices.Compact(slices.Sorted(slices.Values(config.Nodes)))
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return &Follower{
		core:       c,
		client:     &client{config.Credentials},
		logger:     config.Logger,
		nodes:      nodes,
		feedErrors: newNodeErrors(config.Logger, "cannot follow the revocation feed"),
		keyErrors:  newNodeErrors(config.Logger, "cannot fetch the signing keys"),
		tracker:    feed.NewTracker(c),
	}
}

// Run follows the cluster until ctx is canceled, and then closes all connections.
func (f *Follower) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { f.followNodes(ctx) })
	tasks.Go(func() { f.refreshKeys(ctx) })
	for sleep(ctx, maintenanceInterval) {
		f.core.Maintain()
	}
	tasks.Wait()
	f.client.credentials.connector().transport.CloseIdleConnections()
}

// Err returns the latest error from each node, or nil if there have been none since the last success.
func (f *Follower) Err() error {
	if err := f.feedErrors.join(); err != nil {
		return err
	}
	return f.keyErrors.join()
}

// APIKeyRejected reports whether every node has rejected the API key.
func (f *Follower) APIKeyRejected() bool {
	return f.feedErrors.count(ErrAPIKeyRejected) == len(f.nodes)
}

func (f *Follower) followNodes(ctx context.Context) {
	for {
		node := f.nodes[f.current.Load()]
		err := f.follow(ctx, node)
		f.tracker.CloseStream()
		if ctx.Err() != nil {
			return
		}
		f.feedErrors.record(node, err)
		sleep(ctx, f.selectNextNode(err))
	}
}

// selectNextNode reacts to the error that ended a stream, and returns how long to wait before connecting again.
func (f *Follower) selectNextNode(err error) time.Duration {
	if fresher, ok := errors.AsType[*fresherNodeError](err); ok {
		f.switches++
		f.current.Store(int64(slices.Index(f.nodes, fresher.node)))
		return 0
	}
	// After a resync, the list must come from the same node, because the others may belong to the old cluster.
	if !errors.Is(err, errResync) {
		f.current.Store((f.current.Load() + 1) % int64(len(f.nodes)))
	}
	if errors.Is(err, errBadRequest) {
		f.tracker.DiscardPosition()
	}
	f.failures++
	switch retries := f.failures - len(f.nodes); {
	case errors.Is(err, core.ErrFull) || f.APIKeyRejected():
		return jitter(10 * time.Second)
	case retries < 0:
		return rand.N(failoverDelay)
	default:
		return jitter(backoff(2*failoverDelay, time.Second, retries))
	}
}

func (f *Follower) follow(ctx context.Context, node string) error {
	if f.tracker.NeedsList() {
		if err := f.fetchList(ctx, node); err != nil {
			return err
		}
	}
	return (&subscription{Follower: f, node: node}).run(ctx)
}

func (f *Follower) fetchList(ctx context.Context, node string) error {
	query := url.Values{"limit": {"1000"}}
	for range maxListPages {
		query.Set("nonce", f.newNonce())
		page, _, err := f.client.fetch(ctx, request{node: node, path: "/v1/revocations", query: query}, maxPageBytes)
		if err != nil {
			return err
		}
		cursor, err := f.tracker.ApplyPage(page)
		if err != nil || cursor == "" {
			return err
		}
		query.Set("cursor", cursor)
	}
	return errors.New("the revocation list has too many pages")
}

func (f *Follower) newNonce() string {
	nonce := cryptorand.Text()
	f.tracker.Expect(nonce)
	return nonce
}

// orderedNodes returns all nodes, starting with the current one.
func (f *Follower) orderedNodes() []string {
	current := f.current.Load()
	return slices.Concat(f.nodes[current:], f.nodes[:current])
}

package follower

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// A node that keeps failing is logged once per interval.
const logInterval = 30 * time.Second

// nodeErrors stores and logs the latest error from each node. It is safe for concurrent use.
type nodeErrors struct {
	logger  *slog.Logger
	message string

	mu     sync.Mutex
	latest map[string]error
	logged map[string]time.Time
}

func newNodeErrors(logger *slog.Logger, message string) *nodeErrors {
	return &nodeErrors{logger: logger, message: message, latest: map[string]error{}, logged: map[string]time.Time{}}
}

func (e *nodeErrors) record(node string, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.latest[node] == nil || time.Since(e.logged[node]) >= logInterval {
		e.logged[node] = time.Now()
		e.logger.Warn(e.message, "node", node, "error", err)
	}
	e.latest[node] = err
}

func (e *nodeErrors) reset() {
	e.mu.Lock()
	defer e.mu.Unlock()
	clear(e.latest)
}

func (e *nodeErrors) count(target error) (n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, err := range e.latest {
		if errors.Is(err, target) {
			n++
		}
	}
	return n
}

func (e *nodeErrors) join() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	var all []error
	for _, node := range slices.Sorted(maps.Keys(e.latest)) {
		all = append(all, fmt.Errorf("%s: %w", node, e.latest[node]))
	}
	return errors.Join(all...)
}

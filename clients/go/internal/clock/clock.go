// Package clock reads the boot clock and the wall clock together, and detects wall clock jumps.
package clock

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Smaller changes in the offset between the clocks are ignored, so that most readings don't need a lock.
	toleranceUs = 5_000
	jumpUs      = 100_000 - toleranceUs
	// The two clocks must be read within this time of each other.
	maxReadGapUs    = 1_000
	maxReadAttempts = 4
)

// Source provides the two clocks.
type Source interface {
	// BootUs is monotonic and, where the platform supports it, includes time spent suspended.
	BootUs() int64
	// WallMs is the time since the Unix epoch.
	WallMs() int64
}

// System is the operating system's [Source].
type System struct{}

// BootUs implements [Source].
func (System) BootUs() int64 {
	if us, ok := bootTimeUs(); ok {
		return us
	}
	// Go's monotonic clock may stop during a suspend, which then appears as a wall clock jump.
	return time.Since(monotonicOrigin).Microseconds()
}

// WallMs implements [Source].
func (System) WallMs() int64 { return time.Now().UnixMilli() }

// The origin is in the past because a lease can begin before the process started.
var monotonicOrigin = time.Now().Add(-time.Hour)

// Manual is a [Source] that moves only when a test changes it.
type Manual struct{ Boot, Wall atomic.Int64 }

// BootUs implements [Source].
func (m *Manual) BootUs() int64 { return m.Boot.Load() }

// WallMs implements [Source].
func (m *Manual) WallMs() int64 { return m.Wall.Load() }

// Reading is the value of both clocks at one instant.
type Reading struct {
	BootUs, WallMs int64
	// Jumps is the number of jumps so far. A jump invalidates earlier leases, anchors, and nonces.
	Jumps int64
}

func (r Reading) offsetUs() int64 { return r.WallMs*1000 - r.BootUs }

// Drift returns how far two clocks can drift apart during a span, rounded up.
func Drift(span int64) int64 { return (max(span, -span) + 999) / 1000 }

// Clock counts the jumps of a [Source]. It is safe for concurrent use.
type Clock struct {
	source Source
	// baseline is the last reading at which the offset changed. Writers hold mu.
	baseline        atomic.Pointer[Reading]
	mu              sync.Mutex
	clusterOffsetUs int64
}

// New returns a clock that assumes the wall clock is ahead of cluster time until [Clock.SetClusterTime] is called.
func New(source Source) *Clock {
	c := &Clock{source: source, clusterOffsetUs: math.MinInt64}
	c.baseline.Store(c.readTogether())
	return c
}

// Read reads both clocks.
func (c *Clock) Read() Reading {
	now := Reading{BootUs: c.source.BootUs(), WallMs: c.source.WallMs()}
	baseline := c.baseline.Load()
	if change := now.offsetUs() - baseline.offsetUs(); max(change, -change) > toleranceUs {
		return c.updateBaseline()
	}
	now.Jumps = baseline.Jumps
	return now
}

// SetClusterTime records the cluster time at a reading.
func (c *Clock) SetClusterTime(clusterMs int64, at Reading) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clusterOffsetUs = clusterMs*1000 - at.BootUs
}

func (c *Clock) updateBaseline() Reading {
	c.mu.Lock()
	defer c.mu.Unlock()
	before, now := c.baseline.Load(), c.readTogether()
	change := now.offsetUs() - before.offsetUs()
	// Correcting a wall clock that was ahead could hide a pause.
	wasAhead := before.offsetUs()-jumpUs > c.clusterOffsetUs
	now.Jumps = before.Jumps
	if change > jumpUs || (change < -jumpUs && wasAhead) {
		now.Jumps++
	}
	c.baseline.Store(now)
	return *now
}

// readTogether retries if the goroutine was preempted between the two clocks.
func (c *Clock) readTogether() *Reading {
	for attempt := 1; ; attempt++ {
		before, wall, after := c.source.BootUs(), c.source.WallMs(), c.source.BootUs()
		if after-before <= maxReadGapUs || attempt == maxReadAttempts {
			return &Reading{BootUs: after, WallMs: wall}
		}
	}
}

package core

import "curfew.example/go/internal/clock"

const (
	// A reported time that is at most this far behind comes from a delayed message.
	maxMessageDelayMs = 60_000
	// If cluster time moves back further than this, JWTs whose revocations were deleted may become valid again.
	maxSafeRewindMs = 10_000
)

// Lease is the permission to accept JWTs until a fixed time on the boot clock. The zero value has expired.
type Lease struct {
	// AsOfUs is the time up to which all revocations are known.
	AsOfUs, UntilUs int64
	Acquired        clock.Reading
	MaxStalenessMs  int64
}

// ValidAt reports whether the lease is valid at a reading.
func (l Lease) ValidAt(now clock.Reading) bool {
	return l.Acquired.Jumps == now.Jumps && now.BootUs < l.UntilUs
}

// Lease returns the latest lease, even if it has expired.
func (c *Core) Lease() Lease {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.lease
}

// Renew keeps whichever lease lasts longer. All revocations that the new lease covers must already be stored.
func (c *Core) Renew(lease Lease) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if lease.Acquired.Jumps != c.lease.Acquired.Jumps || lease.UntilUs > c.lease.UntilUs {
		c.lease = lease
	}
}

// AcceptSeconds returns the period that the verifier must declare to the cluster, or zero if it fails closed.
func (c *Core) AcceptSeconds() int64 { return c.policy.AcceptSeconds }

// acceptsWhileStale reports whether the lease expired recently enough. A lease that was dropped or never acquired
// doesn't qualify, because the stored revocations may be incomplete.
func (c *Core) acceptsWhileStale(now clock.Reading) bool {
	if c.policy.AcceptSeconds == 0 || c.lease.UntilUs == 0 {
		return false
	}
	staleUs := now.BootUs - c.lease.UntilUs
	if acquired := c.lease.Acquired; acquired.Jumps != now.Jumps {
		// The boot clock may have missed a pause, so assume that the lease expired as soon as it was acquired.
		staleUs = max(staleUs, now.BootUs-acquired.BootUs, (now.WallMs-acquired.WallMs)*1000)
	}
	return staleUs < c.policy.AcceptSeconds*1_000_000
}

// DropLease makes the core stale until the next renewal.
func (c *Core) DropLease() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lease.UntilUs = 0
}

// ObserveTime processes a cluster time that a node reported. Call it before renewing the lease from the same message.
// If force is true, an earlier time is not treated as a delayed message.
func (c *Core) ObserveTime(clusterMs int64, received clock.Reading, force bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	behindMs := c.time.at(received) - clusterMs
	if behindMs >= 0 && behindMs <= maxMessageDelayMs && !force {
		return
	}
	c.time = clusterTime{clusterMs, received.BootUs}
	c.Clock.SetClusterTime(clusterMs, received)
	if behindMs > maxSafeRewindMs {
		c.lease.UntilUs = 0
	}
}

type clusterTime struct{ reportedMs, receivedUs int64 }

// at returns a lower bound for cluster time.
func (t clusterTime) at(now clock.Reading) int64 {
	elapsedUs := now.BootUs - t.receivedUs
	return t.reportedMs + (elapsedUs-clock.Drift(elapsedUs))/1000
}

// nowMs returns the later of the wall clock and cluster time, so that a slow clock never extends a JWT's lifetime.
func (c *Core) nowMs(now clock.Reading) int64 { return max(now.WallMs, c.time.at(now)) }

func (c *Core) hasExpired(expiresMs int64, now clock.Reading) bool {
	return c.nowMs(now)-c.policy.LeewayMs >= expiresMs
}

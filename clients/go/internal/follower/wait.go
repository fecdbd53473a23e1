package follower

import (
	"context"
	"math/rand/v2"
	"time"
)

// sleep returns false if ctx is canceled first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// jitter returns a random duration from d/2 to d.
func jitter(d time.Duration) time.Duration { return d - rand.N(d/2+1) }

// backoff doubles the initial duration for each retry, up to the limit.
func backoff(initial, limit time.Duration, retries int) time.Duration {
	return min(initial<<min(retries, 16), limit)
}

// microseconds converts a span of the boot clock. Nodes influence these values, so they are capped to avoid overflow.
func microseconds(us int64) time.Duration {
	return time.Duration(min(us, (24*time.Hour).Microseconds())) * time.Microsecond
}

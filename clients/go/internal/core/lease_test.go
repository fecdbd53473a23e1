package core

import (
	"context"
	"testing"

	"curfew.example/go/internal/testutil"
)

func TestAcceptWhileStale(t *testing.T) {
	revokeAll := func(c *Core) { c.Store(Revocation{Scope: ScopeAll, Below: 2, RetainMs: 300_000}) }
	// The lease expires after 2 seconds, and the JWT after 300.
	for name, test := range map[string]struct {
		acceptSeconds, bootMs, wallMs int64
		event                         func(*Core)
		want                          error
	}{
		"disabled":          {0, 2_000, 2_000, nil, ErrStale},
		"within the period": {60, 61_999, 61_999, nil, nil},
		"after the period":  {60, 62_000, 62_000, nil, ErrStale},
		"short pause":       {60, 0, 59_999, nil, nil},
		"long pause":        {60, 0, 60_000, nil, ErrStale},
		"wall clock reset":  {60, 62_000, 0, nil, ErrStale},
		"expired JWT":       {600, 300_000, 300_000, nil, ErrExpired},
		"no lease":          {60, 0, 0, (*Core).DropLease, ErrStale},
		"different cluster": {60, 0, 0, (*Core).Reset, ErrStale},
		"closed":            {60, 0, 0, (*Core).Close, ErrStale},
		"time set back":     {60, 0, 0, func(c *Core) { c.ObserveTime(1, c.Clock.Read(), true) }, ErrStale},
		"revoked":           {60, 5_000, 5_000, revokeAll, ErrRevoked},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.policy.AcceptSeconds = test.acceptSeconds
			watch := f.watch(t)
			if test.event != nil {
				test.event(f.Core)
			}
			f.source.Boot.Add(test.bootMs * 1000)
			f.source.Wall.Add(test.wallMs)
			testutil.WantError(t, testutil.Err(f.Verify(f.jwt)), test.want)
			f.Maintain()
			if name == "different cluster" {
				test.want = ErrRevoked
			}
			testutil.WantError(t, context.Cause(watch), test.want)
			testutil.WantError(t, context.Cause(f.watch(t)), test.want)
		})
	}
}

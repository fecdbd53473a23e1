package core

import (
	"context"
	"fmt"
	"testing"
	"time"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/testsigner"
	"curfew.example/go/internal/testutil"
	"curfew.example/go/internal/token"
)

type fixture struct {
	*Core
	source   clock.Manual
	signer   *testsigner.Signer
	jwt      string
	verified Verified
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{signer: testsigner.New()}
	f.source.Wall.Store(1e12)
	f.Core = New(Policy{Issuers: []string{testsigner.Issuer}, Audience: testsigner.Audience}, &f.source)
	f.SetKeys(f.KeyRequest(), KeySet{Keys: f.signer.Keys()})
	f.ObserveTime(1e12, f.Clock.Read(), false)
	f.Renew(Lease{UntilUs: 2e6, Acquired: f.Clock.Read()})
	f.jwt = f.signer.Sign(testsigner.Claims("ada", time.UnixMilli(1e12)))
	var err error
	f.verified, err = f.Verify(f.jwt)
	testutil.WantError(t, err, nil)
	return f
}

func (f *fixture) watch(t *testing.T) context.Context {
	ctx, stop := f.Watch(t.Context(), f.verified)
	t.Cleanup(stop)
	return ctx
}

func (f *fixture) advance(ms int64) {
	f.source.Boot.Add(ms * 1000)
	f.source.Wall.Add(ms)
	f.Maintain()
}

func TestSuspendHiddenByWallClockStep(t *testing.T) {
	f := newFixture(t)
	watch := f.watch(t)
	f.source.Boot.Add(3e6)
	f.Maintain()
	testutil.WantError(t, testutil.Err(f.Verify(f.jwt)), ErrStale)
	testutil.WantError(t, context.Cause(watch), ErrStale)
}

func TestWatchLastsAsLongAsTheLeaseIsRenewed(t *testing.T) {
	f := newFixture(t)
	watch := f.watch(t)
	f.advance(1_999)
	f.Renew(Lease{UntilUs: 4e6, Acquired: f.Clock.Read()})
	f.advance(2_000)
	testutil.WantError(t, context.Cause(watch), nil)
	f.advance(1)
	testutil.WantError(t, context.Cause(watch), ErrStale)
}

func TestWatchEnds(t *testing.T) {
	// In these revocations, "sid", "kid", and "app" stand for the IDs in the watched JWT.
	for revocation, want := range map[Revocation]error{
		{Scope: ScopeSession, ID: "sid"}:                       ErrRevoked,
		{Scope: ScopeSession, ID: "other"}:                     nil,
		{Scope: ScopeUser, ID: "ada", Below: 2}:                ErrRevoked,
		{Scope: ScopeUser, ID: "ada", Below: 1}:                nil,
		{Scope: ScopeUser, ID: "ada", Below: 2, Except: "sid"}: nil,
		{Scope: ScopeApplication, ID: "app", Below: 2}:         ErrRevoked,
		{Scope: ScopeApplication, ID: "app", Below: 1}:         nil,
		{Scope: ScopeApplication, ID: "other", Below: 2}:       nil,
		{Scope: ScopeAll, Below: 2}:                            ErrRevoked,
		{Scope: ScopeKey, ID: "kid"}:                           ErrInvalid,
		{Scope: ScopeKey, ID: "other"}:                         nil,
		{Scope: ScopeChange, ID: "sid", Below: 2}:              ErrChanged,
	} {
		t.Run(fmt.Sprint(revocation), func(t *testing.T) {
			f := newFixture(t)
			ids := map[string]string{"sid": f.verified.Claims.SessionID, "kid": f.signer.KeyID, "ada": "ada", "other": "x"}
			ids["app"] = f.verified.Claims.ClientID
			revocation.ID, revocation.Except = ids[revocation.ID], ids[revocation.Except]
			before := f.watch(t)
			testutil.WantError(t, f.Store(revocation), nil)
			testutil.WantError(t, context.Cause(before), want)
			testutil.WantError(t, context.Cause(f.watch(t)), want)
		})
	}
}

func TestClusterChangeEndsWatchesAndDiscardsEarlierKeyFetches(t *testing.T) {
	f := newFixture(t)
	before, request := f.watch(t), f.KeyRequest()
	f.Reset()
	testutil.WantError(t, context.Cause(before), ErrRevoked)
	testutil.WantError(t, context.Cause(f.watch(t)), ErrRevoked)
	f.Renew(Lease{UntilUs: 2e6})
	f.SetKeys(request, KeySet{Keys: f.signer.Keys()})
	testutil.WantError(t, testutil.Err(f.Verify(f.jwt)), ErrStale)
}

func TestCachedJWTIsRejectedAfterItsKeyIsReplaced(t *testing.T) {
	f, other := newFixture(t), testsigner.New()
	other.KeyID = f.signer.KeyID
	f.SetKeys(f.KeyRequest(), KeySet{Keys: other.Keys(), Stale: true})
	testutil.WantError(t, testutil.Err(f.Verify(f.jwt)), nil)
	f.SetKeys(f.KeyRequest(), KeySet{Keys: other.Keys()})
	testutil.WantError(t, testutil.Err(f.Verify(f.jwt)), ErrInvalid)
}

func TestWatchLimit(t *testing.T) {
	f := newFixture(t)
	f.watches.limit = 1
	_, stop := f.Watch(t.Context(), f.verified)
	testutil.WantError(t, context.Cause(f.watch(t)), ErrStale)
	stop()
	testutil.Eventually(t, "the stopped watch is released", func() bool { return f.watch(t).Err() == nil })
}

func TestRevocationLimit(t *testing.T) {
	f := newFixture(t)
	f.revocations.limit = 1
	watch, revocation := f.watch(t), Revocation{ID: f.verified.Claims.SessionID}
	testutil.WantError(t, f.Store(Revocation{ID: "other", RetainMs: 1}, revocation), ErrFull)
	testutil.WantError(t, context.Cause(watch), ErrStale)
	f.source.Boot.Add(2000)
	f.Maintain()
	testutil.WantError(t, f.Store(revocation), nil)
}

func TestCacheIsBoundedAndKeepsActiveJWTs(t *testing.T) {
	var c cache
	for i := range 3 * cacheGenerationSize {
		c.put(fmt.Sprint(i), &token.Claims{})
		if c.get("0") == nil || len(c.current)+len(c.previous) > 20_000 {
			t.Fatalf("after %d JWTs, the cache lost an active one or exceeded its limit", i)
		}
	}
}

func TestMergedCutoffsMatchIndividualCutoffs(t *testing.T) {
	random := testutil.Rand(t)
	for range 5000 {
		set, claims, revoked := newRevocationSet(), &token.Claims{SessionID: "a", Rev: random.Int64N(8)}, false
		for range 5 {
			r := Revocation{Scope: ScopeUser, Below: random.Int64N(8), Except: []string{"", "a", "b"}[random.IntN(3)]}
			set.add(r, clock.Reading{})
			revoked = revoked || (claims.Rev < r.Below && r.Except != "a")
			if err := set.check(claims); (err != nil) != revoked {
				t.Fatalf("rev %d with %+v: got %v", claims.Rev, set.entries, err)
			}
		}
	}
}

package curfew_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/internal/testnode"
	"curfew.example/go/internal/testsigner"
	"curfew.example/go/internal/testutil"
)

const streamPath = "/v1/revocations/stream"

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func newVerifier(t *testing.T, options ...curfew.Option) *curfew.Verifier {
	v, err := curfew.New(append(options, curfew.WithLogger(slog.New(slog.NewTextHandler(t.Output(), nil))))...)
	testutil.WantError(t, err, nil)
	t.Cleanup(func() { v.Close() })
	return v
}

func ready(t *testing.T, v *curfew.Verifier) error {
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	return v.Ready(ctx)
}

func connect(t *testing.T, urls ...string) *curfew.Verifier {
	v := newVerifier(t,
		curfew.WithNodes(urls...), curfew.WithAPIKey(testnode.APIKey), curfew.WithAudience(testsigner.Audience))
	testutil.WantError(t, ready(t, v), nil)
	return v
}

func watch(t *testing.T, v *curfew.Verifier, jwt string) context.Context {
	session, err := v.Verify(jwt)
	testutil.WantError(t, err, nil)
	ctx, stop := v.Watch(t.Context(), session)
	t.Cleanup(stop)
	return ctx
}

// checkRevocation checks that a revocation has taken effect by the time it is acknowledged.
func checkRevocation(t *testing.T, node *testnode.Node, v *curfew.Verifier) {
	jwt, id := node.Start("ada")
	ctx := watch(t, v, jwt)
	index := node.Revoke(id)
	testutil.Eventually(t, "the revocation is acknowledged", func() bool { return node.Acked.Load() >= index })
	testutil.WantError(t, testutil.Err(v.Verify(jwt)), curfew.ErrSessionRevoked)
	testutil.WantError(t, context.Cause(ctx), curfew.ErrSessionRevoked)
}

func TestRecoversFromBadResponses(t *testing.T) {
	t.Parallel()
	elsewhere := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the verifier followed a redirect") })
	faults := map[string]http.HandlerFunc{
		"stalled headers": func(http.ResponseWriter, *http.Request) {},
		"stalled body":    func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{") },
		"garbage":         func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, strings.Repeat("\xff", 2<<20)) },
		"redirect":        http.RedirectHandler(elsewhere, http.StatusTemporaryRedirect).ServeHTTP,
	}
	// These cases mostly wait for timeouts, so they all run at once.
	var cases sync.WaitGroup
	for _, path := range []string{"/.well-known/jwks.json", "/v1/revocations", streamPath, "/v1/revocations/ack"} {
		for name, fault := range faults {
			cases.Go(func() {
				t.Run(name+path, func(t *testing.T) {
					node := testnode.New()
					handler := failOnce(node, path, func(w http.ResponseWriter, r *http.Request) {
						if fault(w, r); name != "stalled headers" {
							w.(http.Flusher).Flush()
						}
						<-t.Context().Done()
					})
					checkRevocation(t, node, connect(t, serve(t, handler), serve(t, handler)))
				})
			})
		}
	}
	cases.Wait()
}

func failOnce(node http.Handler, path string, fault http.HandlerFunc) http.HandlerFunc {
	var failed atomic.Bool
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == path && !failed.Swap(true) {
			fault(w, r)
		} else {
			node.ServeHTTP(w, r)
		}
	}
}

func TestResyncFetchesEveryPageOfTheList(t *testing.T) {
	t.Parallel()
	node := testnode.New()
	jwt, id := node.Start("ada")
	v := connect(t, serve(t, failOnce(node, streamPath, func(w http.ResponseWriter, r *http.Request) {
		for range 1000 {
			node.Revoke("ses_AAAAAAAAAAAAAAAAAAAAAA")
		}
		fmt.Fprintf(w, "event: hello\ndata: "+`{"subscriber":"s","cluster":"test","heartbeat_ms":50,"index":%[1]d,`+
			`"fresh":false,"staleness_ms":0,"max_staleness_ms":3600000,"boot":"x","t_ms":0,"nonce":%[2]q,`+
			`"now":"2020-01-01T00:00:00Z"}`+"\n\nevent: resync\ndata: {\"position\":\"test.%[1]d\"}\n\n",
			node.Revoke(id), r.FormValue("nonce"))
	})))
	testutil.WantError(t, testutil.Err(v.Verify(jwt)), curfew.ErrSessionRevoked)
}

func TestConcurrentVerification(t *testing.T) {
	t.Parallel()
	node := testnode.New()
	v := connect(t, serve(t, node.ServeHTTP))
	var workers sync.WaitGroup
	for range 16 {
		workers.Go(func() {
			t.Run("worker", func(t *testing.T) {
				for range 10 {
					checkRevocation(t, node, v)
				}
			})
		})
	}
	workers.Wait()
}

func TestWatchEndsWhenTheJWTExpires(t *testing.T) {
	t.Parallel()
	node := testnode.New()
	v := connect(t, serve(t, node.ServeHTTP))
	var session curfew.Session
	testutil.Eventually(t, "a JWT is accepted just before its leeway ends", func() bool {
		var err error
		session, err = v.Verify(node.Signer.Sign(testsigner.Claims("ada", time.Now().Add(-303*time.Second))))
		return err == nil
	})
	ctx, stop := v.Watch(t.Context(), session)
	defer stop()
	testutil.Eventually(t, "the watch ends", func() bool { return ctx.Err() != nil })
	testutil.WantError(t, context.Cause(ctx), curfew.ErrTokenExpired)
}

func TestOutageRejectsJWTsAndEndsWatches(t *testing.T) {
	t.Parallel()
	node := testnode.New()
	node.MaxStaleness = 2 * time.Second
	var down atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else {
			node.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	v := connect(t, server.URL)
	jwt, _ := node.Start("ada")
	var ctx context.Context
	testutil.Eventually(t, "a watch is open", func() bool {
		session, _ := v.Verify(jwt)
		watched, stop := v.Watch(t.Context(), session)
		t.Cleanup(stop)
		ctx = watched
		return ctx.Err() == nil
	})
	down.Store(true)
	server.CloseClientConnections()
	testutil.Eventually(t, "the watch ends", func() bool { return ctx.Err() != nil })
	testutil.WantError(t, context.Cause(ctx), curfew.ErrStale)
	testutil.Eventually(t, "it is stale", func() bool { return errors.Is(testutil.Err(v.Verify(jwt)), curfew.ErrStale) })
	down.Store(false)
	testutil.Eventually(t, "it recovers", func() bool { return testutil.Err(v.Verify(jwt)) == nil })
}

func TestReadyReportsARejectedAPIKey(t *testing.T) {
	err := ready(t, newVerifier(t, curfew.WithNodes(serve(t, testnode.New().ServeHTTP)), curfew.WithAPIKey("secret")))
	testutil.WantError(t, err, curfew.ErrAPIKeyRejected)
	if errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "secret") {
		t.Fatalf("got %v", err)
	}
}

func TestCloseReleasesEverything(t *testing.T) {
	node := testnode.New()
	v := connect(t, serve(t, node.ServeHTTP))
	checkRevocation(t, node, v)
	jwt, _ := node.Start("ada")
	ctx := watch(t, v, jwt)
	v.Close()
	for _, err := range []error{context.Cause(ctx), testutil.Err(v.Verify(jwt)), v.Ready(t.Context())} {
		testutil.WantError(t, err, curfew.ErrStale)
	}
	buffer := make([]byte, 1<<20)
	stacks := func() string { return string(buffer[:runtime.Stack(buffer, true)]) }
	for _, name := range []string{"internal/follower", "internal/core", "persistConn"} {
		testutil.Eventually(t, "no goroutine is in "+name, func() bool { return !strings.Contains(stacks(), name) })
	}
}

package curfew_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/curfewtest"
	"curfew.example/go/internal/testutil"
)

func get(handler http.Handler, authorization ...string) *http.Response {
	request, recorder := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
	request.Header["Authorization"] = authorization
	handler.ServeHTTP(recorder, request)
	return recorder.Result()
}

func TestRejections(t *testing.T) {
	fake := curfewtest.New()
	next := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the handler ran") })
	required, optional := fake.Verifier.Require(next), fake.Verifier.Optional(next)
	check := func(response *http.Response, status int, code string) {
		t.Helper()
		var problem struct{ Code string }
		testutil.WantError(t, json.NewDecoder(response.Body).Decode(&problem), nil)
		hasChallenge, hasRetry := response.Header.Get("WWW-Authenticate") != "", response.Header.Get("Retry-After") != ""
		if response.StatusCode != status || problem.Code != code || hasChallenge != (status == 401) ||
			hasRetry != (status == 503) {
			t.Errorf("got %d %s %v, want %d %s", response.StatusCode, problem.Code, response.Header, status, code)
		}
	}
	bearer := "bearer  " + fake.Start("ada", nil).JWT
	check(get(required), 401, "token_missing")
	check(get(required, "Basic YTpi"), 401, "token_missing")
	check(get(optional, "Bearer"), 401, "token_invalid")
	check(get(optional, bearer, bearer), 401, "token_invalid")
	check(get(required, "Bearer "+curfewtest.New().Start("ada", nil).JWT), 401, "token_invalid")
	fake.SetStale(true)
	check(get(required, bearer), 503, "verifier_stale")
	check(get(optional, bearer), 503, "verifier_stale")
	check(get(required, "Bearer opaque"), 401, "token_invalid")
	fake.SetStale(false)
	fake.RevokeUser("ada")
	check(get(optional, bearer), 401, "session_revoked")
	fake.Advance(5 * time.Minute)
	check(get(required, bearer), 401, "token_expired")
}

func TestCacheHeaders(t *testing.T) {
	fake := curfewtest.New()
	for set, want := range map[string]string{
		"": "private", "Public, max-age=60": "private, max-age=60", "no-store": "no-store", "s-maxage=5": "s-maxage=5",
	} {
		for name, finish := range map[string]func(http.ResponseWriter){
			"return": func(http.ResponseWriter) {},
			"status": func(w http.ResponseWriter) { w.WriteHeader(http.StatusCreated) },
			"write":  func(w http.ResponseWriter) { fmt.Fprint(w, "text") },
			"string": func(w http.ResponseWriter) { w.(io.StringWriter).WriteString("text") },
			"copy":   func(w http.ResponseWriter) { w.(io.ReaderFrom).ReadFrom(strings.NewReader("text")) },
			"flush":  func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
		} {
			header := get(fake.Verifier.Require(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Cache-Control", set)
				w.Header().Set("Vary", "Origin")
				finish(w)
			})), "Bearer "+fake.Start("ada", nil).JWT).Header
			wantVary := []string{"Origin", "Cookie, Authorization"}
			if header.Get("Cache-Control") != want || !slices.Equal(header["Vary"], wantVary) {
				t.Errorf("%q, then %s: got %v", set, name, header)
			}
		}
	}
}

func TestHandlerCanHijackTheConnection(t *testing.T) {
	handler := curfewtest.New().Verifier.Optional(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := w.(http.Hijacker).Hijack(); err == nil {
			fmt.Fprint(conn, "HTTP/1.0 202 Accepted\r\n\r\n")
			conn.Close()
		}
	}))
	response, err := http.Get(serve(t, handler.ServeHTTP))
	testutil.WantError(t, err, nil)
	defer response.Body.Close()
	if response.StatusCode != http.StatusAccepted {
		t.Fatalf("got status %d", response.StatusCode)
	}
}

func TestWatchRejectsAnUnverifiedSession(t *testing.T) {
	ctx, stop := curfewtest.New().Verifier.Watch(t.Context(), curfew.Session{UserID: "ada"})
	defer stop()
	testutil.WantError(t, context.Cause(ctx), curfew.ErrTokenInvalid)
}

func TestHandlerIsNotifiedOfADisconnect(t *testing.T) {
	testutil.CheckStreamStops(t, "", func(stopped func()) http.Handler {
		return curfewtest.New().Verifier.Optional(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			closed := w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
			if len(closed) > 0 {
				t.Error("the notification arrived before the disconnect")
			}
			w.(http.Flusher).Flush()
			<-closed
			stopped()
		}))
	})
}

func TestIdentifyReportsErrorsWithoutRejecting(t *testing.T) {
	fake := curfewtest.New()
	check := func(want error, authorization ...string) {
		t.Helper()
		response := get(fake.Verifier.Identify(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			testutil.WantError(t, curfew.ErrorFromContext(r.Context()), want)
			if _, ok := curfew.FromContext(r.Context()); ok == (want == nil) {
				w.WriteHeader(http.StatusAccepted)
			}
		})), authorization...)
		private := response.Header.Get("Cache-Control") == "private"
		if response.StatusCode != http.StatusAccepted || private != (len(authorization) > 0) {
			t.Errorf("got %d %v", response.StatusCode, response.Header)
		}
	}
	bearer := "Bearer " + fake.Start("ada", nil).JWT
	check(nil, bearer)
	check(curfew.ErrTokenMissing)
	fake.RevokeUser("ada")
	check(curfew.ErrSessionRevoked, bearer)
	fake.SetStale(true)
	check(curfew.ErrStale, bearer)
}

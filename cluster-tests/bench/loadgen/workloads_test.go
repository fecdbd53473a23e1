package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

// fakeCurfew accepts a request only if it has a new idempotency key. It supports one client.
func fakeCurfew(t *testing.T) system {
	used := map[string]bool{"": true}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key := r.Header.Get("Idempotency-Key")
		if used[key] {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
		used[key] = true
		io.WriteString(w, `{"session":{"session_id":"new"},"revoked":1}`)
	}))
	t.Cleanup(server.Close)
	address := server.Listener.Addr().String()
	return newCurfew([]string{address, address}, "key", 1)
}

func TestOneRejectedRequestFailsTheTrial(t *testing.T) {
	target := fakeCurfew(t)
	_, err := runClients(1, func(index int) bool { return index < 5 }, func(index int) error {
		if index == 2 {
			return target.read(t.Context(), session{})
		}
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "422") {
		t.Fatalf("got %v, want status 422", err)
	}
}

func TestRevocationMustReachEverySubscriber(t *testing.T) {
	target := fakeCurfew(t)
	for _, last := range []delivery{{1, []string{"new"}, nil}, {1, nil, io.EOF}} {
		deliveries := make(chan delivery, 4)
		deliveries <- delivery{0, []string{"new"}, nil}
		deliveries <- delivery{0, []string{"new"}, nil}
		deliveries <- delivery{1, []string{"old"}, nil}
		deliveries <- last
		if _, err := timeRevocation(t.Context(), target, 2, deliveries); !errors.Is(err, last.err) {
			t.Errorf("got %v, want %v", err, last.err)
		}
	}
}

// slowReads holds every read until the last one has been sent.
type slowReads struct {
	system
	unsent *sync.WaitGroup
}

func (slowReads) login(context.Context) (session, error) { return session{}, nil }

func (s slowReads) read(context.Context, session) error {
	s.unsent.Done()
	s.unsent.Wait()
	return nil
}

func TestSteadyLoadDoesNotWaitForResponses(t *testing.T) {
	var unsent sync.WaitGroup
	unsent.Add(100)
	got, err := measureSteadyLoad(t.Context(), slowReads{unsent: &unsent}, 100*time.Millisecond)
	if err != nil || got.Operations != 150 || got.ReadP99 < 90 {
		t.Fatalf("got %v, %v, want 150 operations and reads that waited for the last one", got, err)
	}
}

func TestSummaryHasRateAndPercentiles(t *testing.T) {
	var latencies []time.Duration
	for index := range 100 {
		latencies = append(latencies, time.Duration(100-index)*time.Millisecond)
	}
	got, err := summarize(latencies, 4*time.Second)
	if want := (result{100, 25, 50, 99, 0}); err != nil || got != want {
		t.Fatalf("got %v, %v, want %v", got, err, want)
	}
}

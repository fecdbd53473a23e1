package main

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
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

func TestSummaryHasRateAndPercentiles(t *testing.T) {
	var latencies []time.Duration
	for index := range 100 {
		latencies = append(latencies, time.Duration(100-index)*time.Millisecond)
	}
	got, err := summarize(latencies, 4*time.Second)
	if want := (result{100, 25, 50, 99}); err != nil || got != want {
		t.Fatalf("got %v, %v, want %v", got, err, want)
	}
}

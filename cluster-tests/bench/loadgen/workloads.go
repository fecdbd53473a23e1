package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	sessionsToRead = 10_000
	// The pause before each revocation lets the cluster finish its earlier work.
	basePause          = 5 * time.Millisecond
	pausePerSubscriber = 50 * time.Microsecond
	// The steady load sends a login and two reads in every three requests.
	steadyRequestsPerSecond = 1_500
)

type result struct {
	Operations int     `json:"operations"`
	PerSecond  float64 `json:"per_second"`
	P50        float64 `json:"p50_ms"`
	P99        float64 `json:"p99_ms"`
	// ReadP99 is set only for the steady load, whose other percentiles describe its logins.
	ReadP99 float64 `json:"read_p99_ms"`
}

func summarize(latencies []time.Duration, elapsed time.Duration) (result, error) {
	count := len(latencies)
	if count == 0 {
		return result{}, errors.New("no operation finished")
	}
	slices.Sort(latencies)
	percentile := func(p int) float64 { return float64(latencies[(count-1)*p/100]) / float64(time.Millisecond) }
	return result{count, float64(count) / elapsed.Seconds(), percentile(50), percentile(99), 0}, nil
}

// runClients numbers the operations from zero, and runs one at a time on each client for as long as more is true.
func runClients(clients int, more func(int) bool, operation func(int) error) (result, error) {
	var next atomic.Int64
	var group sync.WaitGroup
	latencies := make([][]time.Duration, clients)
	failures := make([]error, clients)
	start := time.Now()
	for client := range clients {
		group.Go(func() {
			for failures[client] == nil {
				index := int(next.Add(1) - 1)
				if !more(index) {
					return
				}
				sent := time.Now()
				failures[client] = operation(index)
				latencies[client] = append(latencies[client], time.Since(sent))
			}
		})
	}
	group.Wait()
	elapsed := time.Since(start)
	if err := errors.Join(failures...); err != nil {
		return result{}, err
	}
	return summarize(slices.Concat(latencies...), elapsed)
}

func during(duration time.Duration) func(int) bool {
	start := time.Now()
	return func(int) bool { return time.Since(start) < duration }
}

func fill(ctx context.Context, target system, clients int, file string) (result, error) {
	sessions := make([]session, sessionsToRead)
	more := func(index int) bool { return index < len(sessions) }
	measured, err := runClients(clients, more, func(index int) (err error) {
		sessions[index], err = target.login(ctx)
		return err
	})
	if err != nil {
		return result{}, err
	}
	// Read each session once, so that no trial starts with cold caches.
	if _, err := runClients(clients, more, func(index int) error { return target.read(ctx, sessions[index]) }); err != nil {
		return result{}, err
	}
	data, err := json.Marshal(sessions)
	if err != nil {
		return result{}, err
	}
	return measured, os.WriteFile(file, data, 0o600)
}

func measureReads(ctx context.Context, target system, clients int, duration time.Duration, file string) (result, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return result{}, err
	}
	var sessions []session
	if err := json.Unmarshal(data, &sessions); err != nil {
		return result{}, err
	}
	return runClients(clients, during(duration), func(index int) error {
		return target.read(ctx, sessions[index%len(sessions)])
	})
}

func measureLogins(ctx context.Context, target system, clients int, duration time.Duration) (result, error) {
	return runClients(clients, during(duration), func(int) error {
		_, err := target.login(ctx)
		return err
	})
}

// measureSteadyLoad sends requests on a fixed schedule, however slow the responses are. It times each request from when
// it was due, so that a pause counts against every request that it delays.
func measureSteadyLoad(ctx context.Context, target system, duration time.Duration) (result, error) {
	s, err := target.login(ctx)
	if err != nil {
		return result{}, err
	}
	count := int(duration * steadyRequestsPerSecond / time.Second)
	logins, reads := make([]time.Duration, (count+2)/3), make([]time.Duration, count-(count+2)/3)
	failures := make([]error, count)
	var group sync.WaitGroup
	start := time.Now()
	for index := range count {
		due := start.Add(time.Duration(index) * time.Second / steadyRequestsPerSecond)
		time.Sleep(time.Until(due))
		group.Go(func() {
			if index%3 == 0 {
				_, failures[index] = target.login(ctx)
				logins[index/3] = time.Since(due)
			} else {
				failures[index] = target.read(ctx, s)
				reads[index-index/3-1] = time.Since(due)
			}
		})
	}
	group.Wait()
	elapsed := time.Since(start)
	login, loginErr := summarize(logins, elapsed)
	read, readErr := summarize(reads, elapsed)
	measured := result{count, login.PerSecond + read.PerSecond, login.P50, login.P99, read.P99}
	return measured, cmp.Or(cmp.Or(failures...), loginErr, readErr)
}

// measureRevocations times each revocation from the request until it is acknowledged and every subscriber has it.
func measureRevocations(ctx context.Context, target system, subscribers int, duration time.Duration) (result, error) {
	deliveries := make(chan delivery, subscribers)
	var subscribed sync.WaitGroup
	failures := make([]error, subscribers)
	for index := range subscribers {
		subscribed.Go(func() {
			var next subscription
			if next, failures[index] = target.subscribe(ctx, index); failures[index] == nil {
				go forward(next, index, deliveries)
			}
		})
	}
	subscribed.Wait()
	if err := errors.Join(failures...); err != nil {
		return result{}, err
	}
	// The first revocation doesn't count, because the subscribers may still be catching up.
	if _, err := timeRevocation(ctx, target, subscribers, deliveries); err != nil {
		return result{}, err
	}
	var latencies []time.Duration
	start := time.Now()
	for len(latencies) == 0 || time.Since(start) < duration {
		latency, err := timeRevocation(ctx, target, subscribers, deliveries)
		if err != nil {
			return result{}, err
		}
		latencies = append(latencies, latency)
	}
	return summarize(latencies, time.Since(start))
}

type delivery struct {
	subscriber int
	sessionIDs []string
	err        error
}

func forward(next subscription, subscriber int, deliveries chan<- delivery) {
	for {
		ids, err := next()
		deliveries <- delivery{subscriber, ids, err}
		if err != nil {
			return
		}
	}
}

func timeRevocation(ctx context.Context, target system, subscribers int, deliveries <-chan delivery) (time.Duration, error) {
	s, err := target.login(ctx)
	if err != nil {
		return 0, err
	}
	reached := make(map[int]bool, subscribers)
	time.Sleep(basePause + time.Duration(subscribers)*pausePerSubscriber)
	start := time.Now()
	if err := target.revoke(ctx, s); err != nil {
		return 0, err
	}
	for len(reached) < subscribers {
		d := <-deliveries
		if d.err != nil {
			return 0, fmt.Errorf("subscriber %d: %w", d.subscriber, d.err)
		}
		if slices.Contains(d.sessionIDs, s.ID) {
			reached[d.subscriber] = true
		}
	}
	return time.Since(start), nil
}

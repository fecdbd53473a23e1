// Command loadgen runs the same workloads against Curfew and etcd for scripts/bench.
//
// Its only argument is a job in JSON, and it prints the result as one line of JSON. It reads Curfew's API key from
// CURFEW_API_KEY. Any failed request fails the job.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"time"
)

// A job is one trial of one system.
type job struct {
	System   string
	Workload string
	// Nodes lists the addresses of the nodes. Curfew's leader must be first.
	Nodes []string
	// Clients is the number of concurrent clients or, in the revoke workload, the number of subscribers.
	Clients int
	Seconds int
	// File holds the sessions that the fill workload creates for the read workload.
	File string
}

type session struct {
	ID    string
	Token string
}

// A system is a cluster that stores sessions. Writes go to its leader, and reads go to a follower.
type system interface {
	// throughFollower returns a system that sends writes to the follower too.
	throughFollower() system
	login(ctx context.Context) (session, error)
	// read is linearizable, and fails if the session doesn't exist.
	read(ctx context.Context, s session) error
	revoke(ctx context.Context, s session) error
	// subscribe opens a new connection, and spreads consecutive indexes over the nodes.
	subscribe(ctx context.Context, index int) (subscription, error)
}

// A subscription waits for the next revocations and returns their session IDs.
type subscription func() ([]string, error)

func main() {
	// The servers share the cores with this process, so trade memory for CPU time.
	debug.SetGCPercent(800)
	if err := run(context.Background(), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	var j job
	if len(args) != 1 || json.Unmarshal([]byte(args[0]), &j) != nil || len(j.Nodes) < 2 {
		return errors.New("expected one argument: a job in JSON with at least two nodes")
	}
	target, err := j.connect(ctx)
	if err != nil {
		return err
	}
	measured, err := j.measure(ctx, target)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(measured)
}

func (j job) connect(ctx context.Context) (system, error) {
	switch j.System {
	case "curfew":
		return newCurfew(j.Nodes, os.Getenv("CURFEW_API_KEY"), j.Clients), nil
	case "etcd":
		return connectEtcd(ctx, j.Nodes)
	}
	return nil, fmt.Errorf("unknown system %q", j.System)
}

func (j job) measure(ctx context.Context, target system) (result, error) {
	duration := time.Duration(j.Seconds) * time.Second
	switch j.Workload {
	case "fill":
		return fill(ctx, target, j.Clients, j.File)
	case "read":
		return measureReads(ctx, target, j.Clients, duration, j.File)
	case "login":
		return measureLogins(ctx, target, j.Clients, duration)
	case "steady":
		return measureSteadyLoad(ctx, target.throughFollower(), duration)
	case "revoke":
		return measureRevocations(ctx, target, j.Clients, duration)
	}
	return result{}, fmt.Errorf("unknown workload %q", j.Workload)
}

package feed

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/core"
	"curfew.example/go/internal/testutil"
	"curfew.example/go/internal/token"
)

type scenario struct {
	Name     string
	Settings struct {
		Issuer, Audience string
		LeewaySeconds    int64 `json:"leeway_seconds"`
	}
	JWKS, JWTs map[string]string
	Steps      []step
}

type step struct {
	BootUs                         int64 `json:"boot_us"`
	WallMs                         int64 `json:"wall_ms"`
	Ask, List, Ack, JWKS, Position *string
	Opened                         bool
	Remembered                     *int
	Verify                         *struct{ JWT, Verdict string }
	Stream                         *struct {
		Text string
		Due  []string
	}
}

func TestSharedVectors(t *testing.T) {
	files, err := filepath.Glob("../../../../verifier/tests/vectors/*.json")
	if err != nil || len(files) < 82 {
		t.Fatalf("found %d vectors (error: %v); run this test in a full checkout", len(files), err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		testutil.WantError(t, err, nil)
		var s scenario
		testutil.WantError(t, json.Unmarshal(content, &s), nil)
		t.Run(s.Name+"/whole", func(t *testing.T) { runScenario(t, s, len(content)) })
		t.Run(s.Name+"/bytes", func(t *testing.T) { runScenario(t, s, 1) })
	}
}

type runner struct {
	*Tracker
	scenario  scenario
	chunkSize int
	broken    bool
}

func runScenario(t *testing.T, s scenario, chunkSize int) {
	var source clock.Manual
	source.Boot.Store(s.Steps[0].BootUs)
	source.Wall.Store(s.Steps[0].WallMs)
	c := core.New(core.Policy{
		Issuers: []string{s.Settings.Issuer}, Audience: s.Settings.Audience, LeewayMs: s.Settings.LeewaySeconds * 1000,
	}, &source)
	r := runner{Tracker: NewTracker(c), scenario: s, chunkSize: chunkSize}
	for i, step := range s.Steps {
		source.Boot.Store(step.BootUs)
		source.Wall.Store(step.WallMs)
		c.Maintain()
		if got, want := r.run(step); got != want {
			t.Fatalf("step %d: got %v, want %v", i, got, want)
		}
	}
}

// run ignores rejected responses, because later steps check that they had no effect.
func (r *runner) run(s step) (got, want any) {
	switch {
	case s.Ask != nil:
		r.Expect(*s.Ask)
	case s.List != nil:
		_, _ = r.ApplyPage(*s.List)
	case s.Ack != nil:
		_ = r.ApplyAck(Ack{}, *s.Ack)
	case s.JWKS != nil:
		if keys, err := token.ParseKeys(r.scenario.JWKS[*s.JWKS]); err == nil {
			r.core.SetKeys(r.core.KeyRequest(), core.KeySet{Keys: keys})
		}
	case s.Opened:
		r.CloseStream()
		r.broken = false
	case s.Stream != nil:
		due := r.read(s.Stream.Text)
		if s.Stream.Due == nil && !slices.Contains(due, "reconnect") {
			return nil, nil
		}
		return fmt.Sprint(due), fmt.Sprint(slices.Sorted(slices.Values(s.Stream.Due)))
	case s.Verify != nil:
		return s.Verify.JWT + " " + r.verdict(s.Verify.JWT), s.Verify.JWT + " " + s.Verify.Verdict
	case s.Position != nil:
		return r.Position(), *s.Position
	case s.Remembered != nil:
		return r.core.RevocationCount(), *s.Remembered
	default:
		return "an unknown step", "a known step"
	}
	return nil, nil
}

// read returns the actions that the text makes due, in alphabetical order.
func (r *runner) read(text string) (due []string) {
	if r.broken {
		return nil
	}
	keyRequest, cluster, wasComplete, wasForced := r.core.KeyRequest(), r.cluster, r.complete, r.forceTime
	for chunk := range slices.Chunk([]byte(text), r.chunkSize) {
		r.broken = r.broken || r.ApplyStream(chunk) != nil
	}
	if r.AckUrgency() == AckForConfirm {
		due = append(due, fmt.Sprint("confirm ", min(r.NextAck("").Index, r.stream.confirmIndex)))
		r.stream.confirmIndex = 0
	}
	if r.core.KeyRequest() != keyRequest && r.cluster == cluster {
		due = append(due, "keys")
	}
	if r.broken {
		due = append(due, "reconnect")
	}
	if r.NeedsList() && ((wasComplete && r.cluster == cluster) || (r.forceTime && !wasForced)) {
		due = append(due, "resync")
	}
	return due
}

func (r *runner) verdict(name string) string {
	_, err := r.core.Verify(r.scenario.JWTs[name])
	var rejection *core.Rejection
	switch {
	case err == nil:
		return "accepted"
	case errors.As(err, &rejection):
		return rejection.Code
	default:
		return err.Error()
	}
}

package feed

import (
	"testing"

	"curfew.example/go/internal/clock"
	"curfew.example/go/internal/core"
	"curfew.example/go/internal/sse"
	"curfew.example/go/internal/testutil"
)

// sampleMessage has the fields of every message type.
const sampleMessage = `{"index":5,"fresh":true,"staleness_ms":1,"max_staleness_ms":2000,"boot":"b","t_ms":9,` +
	`"now":"2026-01-01T10:00:00.000Z","position":"c.5","nonce":"n","cluster":"c","subscriber":"s","heartbeat_ms":250,` +
	`"revocations":[{"scope":"user","user_id":"ada","rev_below":5,"except_session_id":"ses_AAAAAAAAAAAAAAAAAAAAAA",` +
	`"at":"2026-01-01T10:00:00Z","until":"2026-01-01T10:05:00Z"}]}`

func FuzzMalformedMessageChangesNothing(f *testing.F) {
	testutil.AddMutations(f, 2000, sampleMessage)
	f.Fuzz(func(t *testing.T, text string) {
		for _, kind := range []string{"list", "ack", "hello", "heartbeat", "revocation", "confirm", "resync"} {
			var source clock.Manual
			source.Boot.Store(1e9)
			c := core.New(core.Policy{}, &source)
			tracker := &Tracker{core: c, cluster: "c", position: position{"c", 1}, complete: true}
			tracker.anchors.anchors = []anchor{{sent: c.Clock.Read(), bootID: "b"}}
			tracker.Expect("n")
			err := applyMessage(tracker, kind, text)
			lease := c.Lease()
			changed := lease != core.Lease{} || c.RevocationCount() > 0 || tracker.Position() != "c.1"
			if err != nil && (changed || text == sampleMessage) {
				t.Fatalf("%s %q: got error %v, state changed: %t", kind, text, err, changed)
			}
			if lease.UntilUs > source.BootUs()+lease.MaxStalenessMs*1000 {
				t.Fatalf("%s %q: the lease exceeds max_staleness: %+v", kind, text, lease)
			}
		}
	})
}

func applyMessage(tracker *Tracker, kind, text string) error {
	if kind != "hello" {
		tracker.stream = &Stream{bootID: "b"}
	}
	switch kind {
	case "list":
		return testutil.Err(tracker.ApplyPage(text))
	case "ack":
		return tracker.ApplyAck(Ack{}, text)
	default:
		return tracker.applyEvent(sse.Event{Name: kind, Data: text, ID: "c.5", HasID: true})
	}
}

func FuzzPositionRoundTrips(f *testing.F) {
	testutil.AddMutations(f, 1000, "7f3ac210.4711", "a.0")
	f.Fuzz(func(t *testing.T, text string) {
		if p, ok := parsePosition(text); ok && p.String() != text {
			t.Fatalf("%q became %q", text, p)
		}
	})
}

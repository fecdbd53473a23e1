package sse

import (
	"slices"
	"strings"
	"testing"

	"curfew.example/go/internal/testutil"
)

func parse(text string, chunkSize int) (events []Event, ok bool) {
	var parser Parser
	for chunk := range slices.Chunk([]byte(text), chunkSize) {
		if parser.Parse(chunk, func(event Event) error { events = append(events, event); return nil }) != nil {
			return events, false
		}
	}
	return events, true
}

func TestEventSizeLimit(t *testing.T) {
	largest := "data:" + strings.Repeat("x", maxEventBytes-len("data:")) + "\r\n\r\n"
	if events, ok := parse(largest+largest+":\n"+largest, 4096); len(events) != 2 || ok {
		t.Fatalf("got %d events and ok = %t, want 2 events and then an error", len(events), ok)
	}
}

func FuzzChunksAndLineEndingsDoNotMatter(f *testing.F) {
	testutil.AddMutations(f, 2000, "\uFEFFid: a.1\r\nevent: é\rdata: 1\ndata\n\n: comment\ndata:2\r\r")
	f.Fuzz(func(t *testing.T, text string) {
		want, wantOK := parse(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), len(text)+1)
		for _, size := range []int{1, 3, len(text) + 1} {
			if got, ok := parse(text, size); ok != wantOK || !slices.Equal(got, want) {
				t.Fatalf("%q in chunks of %d: got %v, want %v", text, size, got, want)
			}
		}
	})
}

// Package testutil contains helpers for this module's tests.
package testutil

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"
)

// Timeout is long enough to catch only hangs.
const Timeout = 2 * time.Minute

// Eventually waits until a condition is true.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Timeout); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// WantError fails the test unless got matches want, which may be nil.
func WantError(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

// Err discards a function's first result.
func Err[T any](_ T, err error) error { return err }

// Rand returns a generator that is seeded from CURFEW_TEST_SEED.
func Rand(t testing.TB) *rand.Rand {
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("CURFEW_TEST_SEED"), "1"), 10, 64)
	WantError(t, err, nil)
	t.Logf("CURFEW_TEST_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// AddMutations adds samples and seeded mutations of them to a fuzz corpus, so that a plain "go test" also fuzzes.
func AddMutations(f *testing.F, count int, samples ...string) {
	fragments := []string{
		"", `"`, `\`, `\u`, `\ud800`, "{", "}", "[", "]", ",", ":", ".", "-", "+", "0", "1", "e", "A", "=", " ", "\r", "\n",
		"\x00", "\xff", "\uFEFF", "null", "e999", "9007199254740992",
	}
	for _, sample := range samples {
		f.Add(sample)
	}
	random := Rand(f)
	for range count {
		text := samples[random.IntN(len(samples))]
		for range 1 + random.IntN(2) {
			start := random.IntN(len(text) + 1)
			end := min(len(text), start+[]int{0, 0, 1, 1, 4, len(text)}[random.IntN(6)])
			text = text[:start] + fragments[random.IntN(len(fragments))] + text[end:]
		}
		f.Add(text)
	}
}

//go:build unix

// Command bench compares the verifier with golang-jwt, and fails if the verifier misses its performance targets. It
// is a separate module so that the library doesn't depend on golang-jwt.
//
// It measures the CPU time of the process in alternating rounds, so other load has little effect on the ratios.
package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/http/httptest"
	"runtime"
	"slices"
	"syscall"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/internal/testnode"
	"curfew.example/go/internal/testsigner"
	"github.com/golang-jwt/jwt/v5"
)

const (
	rounds        = 21
	jwtsPerRound  = 1000
	cachedRepeats = 50
	revocations   = 10_000

	minCachedSpeedup = 50
	maxNewSlowdown   = 1.2
)

func main() {
	node := testnode.New()
	for range revocations {
		node.Revoke(testsigner.Claims("other", time.Now())["sid"].(string))
	}
	server := httptest.NewServer(node)
	defer server.Close()
	verifier := connect(server.URL)
	defer verifier.Close()
	parser := jwt.NewParser(jwt.WithValidMethods([]string{"ES256"}), jwt.WithExpirationRequired(),
		jwt.WithIssuer(testsigner.Issuer), jwt.WithAudience(testsigner.Audience))
	key := func(*jwt.Token) (any, error) { return &node.Signer.Key.PublicKey, nil }
	withGolangJWT := func(token string) (*jwt.Token, error) { return parser.Parse(token, key) }

	var baseline, uncached, cached []float64
	for range rounds {
		tokens := make([]string, jwtsPerRound)
		for i := range tokens {
			tokens[i], _ = node.Start(fmt.Sprint("user-", i))
		}
		baseline = append(baseline, measure(withGolangJWT, tokens))
		uncached = append(uncached, measure(verifier.Verify, tokens))
		cached = append(cached, measure(verifier.Verify, slices.Repeat(tokens, cachedRepeats)))
	}
	report(median(baseline), median(uncached), median(cached))
}

func connect(url string) *curfew.Verifier {
	verifier, err := curfew.New(curfew.WithNodes(url), curfew.WithAPIKey(testnode.APIKey),
		curfew.WithAudience(testsigner.Audience), curfew.WithLogger(slog.New(slog.DiscardHandler)))
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	check(verifier.Ready(ctx))
	return verifier
}

func report(baseline, uncached, cached float64) {
	fmt.Printf("CPU time per ES256 JWT, median of %d rounds, %s %s\n", rounds, runtime.Version(), runtime.GOARCH)
	fmt.Printf("golang-jwt          %7.2f µs\n", baseline)
	fmt.Printf("Curfew, new JWT     %7.2f µs  (%.2f times as long)\n", uncached, uncached/baseline)
	fmt.Printf("Curfew, cached JWT  %7.2f µs  (%.0f times faster)\n", cached, baseline/cached)
	if uncached/baseline > maxNewSlowdown || baseline/cached < minCachedSpeedup {
		log.Fatalf("missed a target: at most %v times as long, and %v times faster", maxNewSlowdown, minCachedSpeedup)
	}
}

// measure returns the CPU time per token in microseconds.
func measure[T any](verify func(string) (T, error), tokens []string) float64 {
	start := cpuNanoseconds()
	for _, token := range tokens {
		_, err := verify(token)
		check(err)
	}
	return float64(cpuNanoseconds()-start) / 1000 / float64(len(tokens))
}

func cpuNanoseconds() int64 {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return usage.Utime.Nano() + usage.Stime.Nano()
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

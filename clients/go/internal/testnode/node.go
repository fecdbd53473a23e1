// Package testnode serves the revocation feed over HTTP for this module's tests and benchmark.
package testnode

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"curfew.example/go/internal/testsigner"
)

// APIKey is the only API key that a node accepts.
const APIKey = "cfk_test"

const pageSize = 1000

// Node is an HTTP handler. Serve it on several addresses to simulate a cluster.
type Node struct {
	Signer *testsigner.Signer
	// MaxStaleness defaults to an hour, so that a slow machine doesn't make the verifier stale.
	MaxStaleness time.Duration
	// Acked is the last index that a verifier acknowledged.
	Acked atomic.Int64

	started time.Time
	mu      sync.Mutex
	log     []object
}

type object = map[string]any

// New returns a node with no revocations.
func New() *Node {
	return &Node{Signer: testsigner.New(), MaxStaleness: time.Hour, started: time.Now()}
}

// Start returns the JWT and ID of a new session.
func (n *Node) Start(userID string) (jwt, sessionID string) {
	claims := testsigner.Claims(userID, time.Now())
	return n.Signer.Sign(claims), claims["sid"].(string)
}

// Revoke publishes a revocation, requests confirmation, and returns its index.
func (n *Node) Revoke(sessionID string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now().UTC()
	n.log = append(n.log, object{"scope": "session", "session_id": sessionID, "at": now, "until": now.Add(time.Hour)})
	return int64(len(n.log))
}

func (n *Node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path := r.URL.Path; {
	case path == "/.well-known/jwks.json":
		fmt.Fprint(w, n.Signer.JWKS())
	case path == "/.well-known/openid-configuration":
		fmt.Fprintf(w, `{"issuer":%q}`, testsigner.Issuer)
	case r.Header.Get("Authorization") != "Bearer "+APIKey:
		w.WriteHeader(http.StatusUnauthorized)
	case path == "/v1/revocations":
		n.serveList(w, r)
	case path == "/v1/revocations/stream":
		n.serveStream(w, r)
	case path == "/v1/revocations/ack":
		n.serveAck(w, r)
	default:
		http.NotFound(w, r)
	}
}

func (n *Node) serveList(w http.ResponseWriter, r *http.Request) {
	start, _ := strconv.Atoi(r.FormValue("cursor"))
	entries, page := n.entriesAfter(start), object{"nonce": r.FormValue("nonce")}
	if len(entries) > pageSize {
		entries, page["next_cursor"] = entries[:pageSize], strconv.Itoa(start+pageSize)
	}
	page["revocations"] = append([]object{}, entries...)
	fmt.Fprint(w, n.message(start+len(entries), page))
}

func (n *Node) serveStream(w http.ResponseWriter, r *http.Request) {
	index, _ := strconv.Atoi(strings.TrimPrefix(r.FormValue("after"), "test."))
	send := func(event string, fields object) {
		fmt.Fprintf(w, "id: test.%d\nevent: %s\ndata: %s\n\n", index, event, n.message(index, fields))
		w.(http.Flusher).Flush()
	}
	send("hello", object{"subscriber": "s", "cluster": "test", "heartbeat_ms": 50, "nonce": r.FormValue("nonce")})
	for ; r.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
		for _, entry := range n.entriesAfter(index) {
			index++
			send("revocation", object{"revocations": []object{entry}})
			send("confirm", nil)
		}
		send("heartbeat", nil)
	}
}

func (n *Node) serveAck(w http.ResponseWriter, r *http.Request) {
	var ack struct {
		Index int
		Nonce string
	}
	if err := json.NewDecoder(r.Body).Decode(&ack); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	n.Acked.Store(int64(ack.Index))
	fmt.Fprint(w, n.message(ack.Index, object{"nonce": ack.Nonce}))
}

func (n *Node) entriesAfter(index int) []object {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.log[index:])
}

func (n *Node) message(index int, fields object) string {
	message := object{
		"index": index, "position": fmt.Sprint("test.", index), "fresh": true, "staleness_ms": 0, "boot": "b",
		"max_staleness_ms": n.MaxStaleness.Milliseconds(), "t_ms": time.Since(n.started).Milliseconds(),
		"now": time.Now().UTC(),
	}
	maps.Copy(message, fields)
	encoded, err := json.Marshal(message)
	if err != nil {
		panic(err)
	}
	return string(encoded)
}

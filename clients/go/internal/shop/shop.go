// Package shop contains what the Go applications of the conformance suite in clients/suite have in common.
package shop

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	curfew "curfew.example/go"
)

const (
	// TrustedOrigin is the origin that CORS must allow.
	TrustedOrigin = "https://friend.example"
	// EventInterval is the time between the events of a stream.
	EventInterval = 100 * time.Millisecond
)

// Serve runs an application with the settings from the environment.
func Serve(newRouter func(*curfew.Verifier) http.Handler) {
	verifier, err := curfew.New(curfew.FromEnv())
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), newRouter(verifier)))
}

// Name responds with the name of the route.
func Name(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.Path[1:]) }

// Hello responds with the user ID, if there is one.
func Hello(w http.ResponseWriter, r *http.Request) {
	session, _ := curfew.FromContext(r.Context())
	w.Header().Set("Vary", "Accept-Language")
	fmt.Fprint(w, cmp.Or(session.UserID, "nobody"))
}

// Profile describes the request's session.
func Profile(ctx context.Context) map[string]any {
	session, _ := curfew.FromContext(ctx)
	return map[string]any{"user_id": session.UserID, "session_id": session.SessionID, "role": session.Claims()["role"]}
}

// Me responds with the [Profile].
func Me(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(Profile(r.Context())); err != nil {
		log.Print(err)
	}
}

// Events streams the user's role until the session ends.
func Events(verifier *curfew.Verifier) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		session, _ := curfew.FromContext(r.Context())
		ctx, stop := verifier.Watch(r.Context(), session)
		defer stop()
		w.Header().Set("Content-Type", "text/event-stream")
		for ctx.Err() == nil {
			fmt.Fprintf(w, "data: %s\n\n", session.Claims()["role"])
			w.(http.Flusher).Flush()
			time.Sleep(EventInterval)
		}
	}
}

// Command suiteapp is the application that the conformance suite in clients/suite tests.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	curfew "curfew.example/go"
)

func main() {
	verifier, err := curfew.New(curfew.FromEnv())
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("GET /public", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "public") })
	http.Handle("GET /hello", verifier.Optional(http.HandlerFunc(hello)))
	http.Handle("GET /me", verifier.Require(http.HandlerFunc(me)))
	http.Handle("GET /events", verifier.Require(events(verifier)))
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

func hello(w http.ResponseWriter, r *http.Request) {
	session, _ := curfew.FromContext(r.Context())
	w.Header().Set("Vary", "Accept-Language")
	fmt.Fprint(w, cmp.Or(session.UserID, "nobody"))
}

func me(w http.ResponseWriter, r *http.Request) {
	session, _ := curfew.FromContext(r.Context())
	w.Header().Set("Content-Type", "application/json")
	body := map[string]any{"user_id": session.UserID, "session_id": session.SessionID, "role": session.Claims()["role"]}
	if err := json.NewEncoder(w).Encode(body); err != nil {
		log.Print(err)
	}
}

func events(verifier *curfew.Verifier) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		session, _ := curfew.FromContext(r.Context())
		ctx, stop := verifier.Watch(r.Context(), session)
		defer stop()
		w.Header().Set("Content-Type", "text/event-stream")
		for ctx.Err() == nil {
			fmt.Fprintf(w, "data: %s\n\n", session.Claims()["role"])
			w.(http.Flusher).Flush()
			time.Sleep(100 * time.Millisecond)
		}
	}
}

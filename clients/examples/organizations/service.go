// The service of docs/use/organizations.md. It verifies the front end's JWTs in memory.
package main

import (
	"cmp"
	"encoding/json"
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
	recent := verifier.RequireStepUp(curfew.StepUp{ACR: curfew.AAL2, MaxAge: 5 * time.Minute})
	http.Handle("POST /payouts", recent(http.HandlerFunc(describe)))
	http.Handle("GET /projects", verifier.Require(http.HandlerFunc(describe)))
	log.Fatal(http.ListenAndServe("127.0.0.1:"+cmp.Or(os.Getenv("PORT"), "8081"), nil))
}

func describe(w http.ResponseWriter, r *http.Request) {
	session, _ := curfew.FromContext(r.Context())
	claims := session.Claims()
	caller := map[string]any{"user": session.UserID, "org": claims["org"], "role": claims["role"], "actor": session.Actor()}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(caller); err != nil {
		log.Print(err)
	}
}

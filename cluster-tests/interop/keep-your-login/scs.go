// Go with scs. clients/suite/keep_your_login.py describes the routes and the accounts.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/carlmjohnson/requests"
	"github.com/gomodule/redigo/redis"
)

type account struct{ ID, Org, Role string }

var sessions = scs.New()

func main() {
	sessions.Store = redisstore.New(&redis.Pool{
		Dial: func() (redis.Conn, error) { return redis.DialURL(os.Getenv("REDIS_URL")) },
	})
	route("POST /login", func(_ http.ResponseWriter, r *http.Request) error {
		id := r.FormValue("username")
		return logIn(r.Context(), account{id, id[:len(id)-1], "admin"})
	})
	route("POST /logout", func(_ http.ResponseWriter, r *http.Request) error { return sessions.Destroy(r.Context()) })
	route("GET /jwt", func(w http.ResponseWriter, r *http.Request) error {
		if !sessions.Exists(r.Context(), "user_id") {
			w.WriteHeader(http.StatusUnauthorized)
			return nil
		}
		jwt, err := serviceJWT(r.Context())
		if err == nil {
			fmt.Fprint(w, jwt)
		}
		return err
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), sessions.LoadAndSave(http.DefaultServeMux)))
}

func route(pattern string, handle func(http.ResponseWriter, *http.Request) error) {
	http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		if err := handle(w, r); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
}

func logIn(ctx context.Context, user account) error {
	if err := sessions.RenewToken(ctx); err != nil {
		return err
	}
	sessions.Put(ctx, "user_id", user.ID)
	field, _ := json.Marshal(map[string]any{"user_id": user.ID, "login_id": rand.Text(),
		"tags": []string{"org:" + user.Org}, "claims": map[string]string{"org": user.Org, "role": user.Role}})
	sessions.Put(ctx, "curfew", string(field))
	return nil
}

func serviceJWT(ctx context.Context) (jwt string, err error) {
	var result map[string]any
	call := requests.New().Client(&http.Client{Timeout: 3 * time.Second}).Bearer(os.Getenv("CURFEW_API_KEY")).
		BodyJSON(map[string]string{"session_token": "scs:session:" + sessions.Token(ctx)}).ToJSON(&result)
	for node := range strings.SplitSeq(os.Getenv("CURFEW_URL"), ",") {
		if err = call.BaseURL(node + "/v1/sessions/authenticate").Fetch(ctx); err == nil {
			break
		}
	}
	jwt, _ = result["session_jwt"].(string)
	return jwt, err
}

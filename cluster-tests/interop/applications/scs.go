// Go with scs. Its sessions are in the store at REDIS_URL.
package main

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/gomodule/redigo/redis"
)

func main() {
	pool := &redis.Pool{
		MaxIdle: 10,
		Dial: func() (redis.Conn, error) {
			return redis.DialURL(os.Getenv("REDIS_URL"), redis.DialReadTimeout(2*time.Second))
		},
		TestOnBorrow: func(connection redis.Conn, _ time.Time) error {
			_, err := connection.Do("PING")
			return err
		},
	}
	sessions := scs.New()
	sessions.Store = redisstore.New(pool)

	show := func(w http.ResponseWriter, r *http.Request) {
		visits := sessions.GetInt(r.Context(), "visits") + 1
		sessions.Put(r.Context(), "visits", visits)
		fmt.Fprintf(w, "visits=%d user=%s", visits, sessions.GetString(r.Context(), "user_id"))
	}
	http.HandleFunc("/", show)
	http.HandleFunc("/slow", func(w http.ResponseWriter, r *http.Request) {
		wait(r, "ms")
		show(w, r)
	})
	http.HandleFunc("/login", func(w http.ResponseWriter, r *http.Request) {
		if err := sessions.RenewToken(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		sessions.Put(r.Context(), "user_id", r.FormValue("user"))
		fmt.Fprint(w, "logged in")
	})
	http.HandleFunc("/logout", func(w http.ResponseWriter, r *http.Request) {
		if err := sessions.Destroy(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, "logged out")
	})
	http.HandleFunc("/new-id", func(w http.ResponseWriter, r *http.Request) {
		wait(r, "ms")
		if err := sessions.RenewToken(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, "new id")
	})

	routes := http.NewServeMux()
	routes.Handle("/", sessions.LoadAndSave(http.DefaultServeMux))
	// LoadAndSave could send the cookie of the old token again.
	routes.HandleFunc("/rename", func(w http.ResponseWriter, r *http.Request) {
		cookie, err := r.Cookie(sessions.Cookie.Name)
		if err != nil {
			panic(err)
		}
		loaded, err := sessions.Load(r.Context(), cookie.Value)
		if err != nil {
			panic(err)
		}
		sessions.WriteSessionCookie(loaded, w, rename(r, pool, "scs:session:", cookie.Value), sessions.Deadline(loaded))
		fmt.Fprint(w, "new id")
	})
	panic(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), routes))
}

// Waits for as many milliseconds as a parameter of the request says.
func wait(r *http.Request, parameter string) {
	ms, _ := strconv.Atoi(r.FormValue(parameter))
	time.Sleep(time.Duration(ms) * time.Millisecond)
}

// Moves a session to a new id, and returns that id. Panics if the session has ended.
func rename(r *http.Request, pool *redis.Pool, prefix, old string) string {
	wait(r, "before")
	random := make([]byte, 32)
	if _, err := rand.Read(random); err != nil {
		panic(err)
	}
	id, connection := hex.EncodeToString(random), pool.Get()
	defer connection.Close()
	if _, err := connection.Do("RENAME", prefix+old, prefix+id); err != nil {
		panic(err)
	}
	wait(r, "after")
	return id
}

// Go with gorilla/sessions and redistore. Its sessions are in the store at REDIS_URL.
package main

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/boj/redistore"
	"github.com/gomodule/redigo/redis"
	"github.com/gorilla/sessions"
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
	store, err := redistore.NewRediStoreWithPool(pool, []byte("a secret of the application"))
	if err != nil {
		panic(err)
	}

	// Loads the session, lets `change` change it, and saves it.
	page := func(change func(*http.Request, *sessions.Session) string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			session, err := store.Get(r, "session")
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			text := change(r, session)
			if err := session.Save(r, w); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			fmt.Fprint(w, text)
		}
	}
	show := func(_ *http.Request, session *sessions.Session) string {
		visits, _ := session.Values["visits"].(int)
		session.Values["visits"] = visits + 1
		user, _ := session.Values["user_id"].(string)
		return fmt.Sprintf("visits=%d user=%s", visits+1, user)
	}
	http.HandleFunc("/", page(show))
	http.HandleFunc("/slow", page(func(r *http.Request, session *sessions.Session) string {
		wait(r, "ms")
		return show(r, session)
	}))
	http.HandleFunc("/login", page(func(r *http.Request, session *sessions.Session) string {
		session.ID = "" // The store draws a new one.
		session.Values["user_id"] = r.FormValue("user")
		return "logged in"
	}))
	http.HandleFunc("/logout", page(func(_ *http.Request, session *sessions.Session) string {
		session.Options.MaxAge = -1
		return "logged out"
	}))
	http.HandleFunc("/new-id", page(func(r *http.Request, session *sessions.Session) string {
		wait(r, "ms")
		session.ID = ""
		return "new id"
	}))
	http.HandleFunc("/rename", page(func(r *http.Request, session *sessions.Session) string {
		session.ID = rename(r, pool, "session_", session.ID)
		return "new id"
	}))
	panic(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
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

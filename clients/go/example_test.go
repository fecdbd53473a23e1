package curfew_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	curfew "curfew.example/go"
	"curfew.example/go/curfewtest"
)

func ExampleVerifier_Require() {
	fake := curfewtest.New() // In production, use curfew.New(curfew.FromEnv()).
	handler := fake.Verifier.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		session, _ := curfew.FromContext(r.Context())
		fmt.Fprintln(w, session.UserID, session.Claims()["role"])
	}))

	request, response := httptest.NewRequest("GET", "/me", nil), httptest.NewRecorder()
	request.Header.Set("Authorization", "Bearer "+fake.Start("ada", map[string]any{"role": "admin"}).JWT)
	handler.ServeHTTP(response, request)
	fmt.Print(response.Body)
	// Output: ada admin
}

func ExampleVerifier_Verify() {
	fake := curfewtest.New()
	before := fake.Start("ada", map[string]any{"role": "admin"})
	after := fake.Change(before, map[string]any{"role": "guest"})

	for _, jwt := range []string{before.JWT, after.JWT} {
		switch session, err := fake.Verifier.Verify(jwt); {
		case errors.Is(err, curfew.ErrStale):
			fmt.Println("try again later")
		case err != nil:
			fmt.Println("rejected:", curfew.ErrorCode(err))
		default:
			fmt.Println("accepted:", session.Claims()["role"])
		}
	}
	// Output:
	// rejected: session_changed
	// accepted: guest
}

func ExampleVerifier_Watch() {
	fake := curfewtest.New()
	login := fake.Start("ada", nil)
	session, err := fake.Verifier.Verify(login.JWT)
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop := fake.Verifier.Watch(context.Background(), session)
	defer stop()
	fake.Revoke(login)
	<-ctx.Done()
	fmt.Println(context.Cause(ctx))
	// Output: the session was revoked
}

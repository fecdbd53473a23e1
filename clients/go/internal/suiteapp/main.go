// Command suiteapp is the application that the conformance suite in clients/suite tests.
package main

import (
	"net/http"

	curfew "curfew.example/go"
	"curfew.example/go/internal/shop"
)

func main() { shop.Serve(newRouter) }

func newRouter(verifier *curfew.Verifier) http.Handler {
	router := http.NewServeMux()
	router.HandleFunc("GET /public", shop.Name)
	router.HandleFunc("POST /login", shop.Name)
	router.Handle("GET /hello", verifier.Optional(http.HandlerFunc(shop.Hello)))
	router.Handle("/me", verifier.Require(http.HandlerFunc(shop.Me)))
	router.Handle("POST /logout", verifier.Require(http.HandlerFunc(shop.Name)))
	router.Handle("GET /events", verifier.Require(shop.Events(verifier)))
	return router
}

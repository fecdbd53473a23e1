package main

import (
	"net/http"

	curfew "curfew.example/go"
	"curfew.example/go/internal/shop"
	"github.com/go-chi/chi/v5"
	"github.com/go-chi/chi/v5/middleware"
	"github.com/rs/cors"
)

func newChi(verifier *curfew.Verifier) http.Handler {
	router := chi.NewRouter()
	router.Use(middleware.Logger)
	router.Use(cors.New(cors.Options{AllowedOrigins: allowedOrigins, AllowedHeaders: allowedHeaders}).Handler)
	router.Get("/public", shop.Name)
	router.Post("/login", shop.Name)
	router.With(verifier.Optional).Get("/hello", shop.Hello)

	protected := router.With(verifier.Require, middleware.Compress(1))
	protected.HandleFunc("/me", shop.Me)
	protected.Post("/logout", shop.Name)
	protected.Get("/events", shop.Events(verifier))
	return router
}

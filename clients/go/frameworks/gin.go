package main

import (
	"io"
	"net/http"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/internal/shop"
	"github.com/gin-contrib/cors"
	"github.com/gin-gonic/gin"
)

func newGin(verifier *curfew.Verifier) http.Handler {
	router := gin.Default()
	router.Use(cors.New(cors.Config{AllowOrigins: allowedOrigins, AllowHeaders: allowedHeaders}))
	router.GET("/public", gin.WrapF(shop.Name))
	router.POST("/login", gin.WrapF(shop.Name))
	router.GET("/hello", gin.WrapF(shop.Hello))

	protected := router.Group("/", requireSession)
	protected.Any("/me", func(c *gin.Context) { c.JSON(http.StatusOK, shop.Profile(c.Request.Context())) })
	protected.POST("/logout", gin.WrapF(shop.Name))
	protected.GET("/events", func(c *gin.Context) {
		session, _ := curfew.FromContext(c.Request.Context())
		ctx, stop := verifier.Watch(c.Request.Context(), session)
		defer stop()
		c.Stream(func(io.Writer) bool {
			c.SSEvent("", session.Claims()["role"])
			c.Writer.Flush()
			time.Sleep(shop.EventInterval)
			return ctx.Err() == nil
		})
	})
	return verifier.Identify(router)
}

func requireSession(c *gin.Context) {
	if err := curfew.ErrorFromContext(c.Request.Context()); err != nil {
		curfew.WriteError(c.Writer, err)
		c.Abort()
	}
}

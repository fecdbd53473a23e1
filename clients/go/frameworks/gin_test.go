package main

import (
	"io"
	"net/http"
	"testing"

	"curfew.example/go/curfewtest"
	"curfew.example/go/internal/testutil"
	"github.com/gin-gonic/gin"
)

func TestGinStreamStopsWhenTheClientDisconnects(t *testing.T) {
	fake := curfewtest.New()
	testutil.CheckStreamStops(t, "Bearer "+fake.Start("ada", nil).JWT, func(stopped func()) http.Handler {
		router := gin.New()
		router.GET("/", func(c *gin.Context) {
			c.Stream(func(io.Writer) bool {
				c.SSEvent("tick", 1)
				return true
			})
			stopped()
		})
		return fake.Verifier.Require(router)
	})
}

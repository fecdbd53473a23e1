package main

import (
	"net/http"

	curfew "curfew.example/go"
	"curfew.example/go/internal/shop"
	"github.com/labstack/echo/v5"
	"github.com/labstack/echo/v5/middleware"
)

func newEcho(verifier *curfew.Verifier) http.Handler {
	router, name := echo.New(), echo.WrapHandler(http.HandlerFunc(shop.Name))
	router.Use(middleware.Recover(), middleware.CORS(allowedOrigins...))
	router.GET("/public", name)
	router.POST("/login", name)
	router.GET("/hello", echo.WrapHandler(http.HandlerFunc(shop.Hello)), echo.WrapMiddleware(verifier.Optional))

	protected := router.Group("", echo.WrapMiddleware(verifier.Require))
	protected.Any("/me", func(c *echo.Context) error {
		return c.JSON(http.StatusOK, shop.Profile(c.Request().Context()))
	})
	protected.POST("/logout", name)
	protected.GET("/events", echo.WrapHandler(shop.Events(verifier)))
	return router
}

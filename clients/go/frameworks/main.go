// Command frameworks runs the conformance suite's application on Gin, Echo, or chi. It is a separate module so that
// the library doesn't depend on those frameworks.
package main

import (
	"log"
	"net/http"
	"os"

	curfew "curfew.example/go"
	"curfew.example/go/internal/shop"
)

var (
	allowedOrigins = []string{shop.TrustedOrigin}
	allowedHeaders = []string{"Authorization", "Content-Type"}
)

func main() {
	routers := map[string]func(*curfew.Verifier) http.Handler{"gin": newGin, "echo": newEcho, "chi": newChi}
	if len(os.Args) != 2 || routers[os.Args[1]] == nil {
		log.Fatal("specify the framework: gin, echo, or chi")
	}
	shop.Serve(routers[os.Args[1]])
}

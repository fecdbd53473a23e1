// Verifies the JWT in the environment variable JWT against ISSUER and CURFEW_AUDIENCE, and prints its user. It ignores
// revocations; to enforce them, see docs/use/go.md. It needs `go get github.com/coreos/go-oidc/v3`.

package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/coreos/go-oidc/v3/oidc"
)

func main() {
	audience := os.Getenv("CURFEW_AUDIENCE")
	if audience == "" {
		audience = "curfew" // the audience of sessions that don't belong to an application
	}
	provider, err := oidc.NewProvider(context.Background(), os.Getenv("ISSUER"))
	if err != nil {
		log.Fatal(err)
	}
	verifier := provider.Verifier(&oidc.Config{ClientID: audience, SupportedSigningAlgs: []string{"ES256"}})
	token, err := verifier.Verify(context.Background(), os.Getenv("JWT"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token.Subject)
}

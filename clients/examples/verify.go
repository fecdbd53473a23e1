// Verifies the JWT in the environment variable JWT against ISSUER, and prints its user. It does not hear of revocations.
// It needs `go get github.com/coreos/go-oidc/v3`.

package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/coreos/go-oidc/v3/oidc"
)

func main() {
	provider, err := oidc.NewProvider(context.Background(), os.Getenv("ISSUER"))
	if err != nil {
		log.Fatal(err)
	}
	verifier := provider.Verifier(&oidc.Config{ClientID: "curfew", SupportedSigningAlgs: []string{"ES256"}})
	token, err := verifier.Verify(context.Background(), os.Getenv("JWT"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token.Subject)
}

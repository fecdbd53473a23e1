// Logs in and out with a generated client. clients/suite/generated_clients.py checks the output.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"

	openapi "github.com/GIT_USER_ID/GIT_REPO_ID"
)

func main() {
	config := openapi.NewConfiguration()
	config.Servers = openapi.ServerConfigurations{{URL: os.Getenv("CURFEW_URL")}}
	sessions := openapi.NewAPIClient(config).SessionsAPI
	ctx := context.WithValue(context.Background(), openapi.ContextAccessToken, os.Getenv("CURFEW_API_KEY"))

	start := openapi.NewStartRequest()
	start.SetUserId("ada")
	start.SetClaims(map[string]any{"role": "admin"})
	token := must(sessions.PostSessions(ctx).StartRequest(*start).Execute()).GetSessionToken()

	credential := openapi.NewAuthenticateRequest()
	credential.SetSessionToken(token)
	authenticate := sessions.PostSessionsAuthenticate(ctx).AuthenticateRequest(*credential)
	session := must(authenticate.Execute()).GetSession()
	fmt.Println(session.GetUserId(), session.GetStatus(), session.GetClaims()["role"])

	revoke := openapi.NewRevokeRequest()
	revoke.SetSessionToken(token)
	fmt.Println("revoked", must(sessions.PostSessionsRevoke(ctx).RevokeRequest(*revoke).Execute()).GetRevoked())

	_, response, err := authenticate.Execute()
	var rejection *openapi.GenericOpenAPIError
	if !errors.As(err, &rejection) {
		log.Fatalf("got %v, want a rejection", err)
	}
	fmt.Println(response.StatusCode, rejection.Model().(openapi.Problem).Code)
}

func must[T any](body T, _ *http.Response, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return body
}

package token_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"curfew.example/go/internal/testsigner"
	"curfew.example/go/internal/testutil"
	"curfew.example/go/internal/token"
)

func verify(jwt string, key *token.Key) (*token.Claims, error) {
	parsed, err := token.Parse(jwt)
	if err != nil {
		return nil, err
	}
	return parsed.Verify(key, testsigner.Audience)
}

func FuzzModifiedJWTIsRejected(f *testing.F) {
	signer := testsigner.New()
	original, key := signer.Sign(testsigner.Claims("ada", time.Now())), signer.Keys()[signer.KeyID]
	testutil.AddMutations(f, 2000, original)
	f.Fuzz(func(t *testing.T, jwt string) {
		if _, err := verify(jwt, key); (err == nil) != (jwt == original) {
			t.Fatalf("%q: got error %v", jwt, err)
		}
	})
}

func FuzzSignedClaims(f *testing.F) {
	signer := testsigner.New()
	key := signer.Keys()[signer.KeyID]
	testutil.AddMutations(f, 1000, `{"iss":"i","aud":["test"],"sub":"ada","sid":"ses_AAAAAAAAAAAAAAAAAAAAAA",`+
		`"client_id":"c","jti":"j","iat":100,"nbf":100,"exp":400,"rev":7,"curfew_change":9}`)
	f.Fuzz(func(t *testing.T, payload string) {
		got, err := verify(signer.SignPayload([]byte(payload)), key)
		if err != nil {
			return
		}
		var want map[string]any
		testutil.WantError(t, json.Unmarshal([]byte(payload), &want), nil)
		if got.UserID != want["sub"] || got.SessionID != want["sid"] || float64(got.ExpiresMs/1000) != want["exp"] ||
			got.UserID == "" || len(got.SessionID) != 26 || got.ExpiresMs-got.NotBeforeMs > 3_600_000 {
			t.Fatalf("%q: got %+v", payload, got)
		}
	})
}

func FuzzParsedKeysRejectForgeries(f *testing.F) {
	encode := base64.RawURLEncoding.EncodeToString
	testutil.AddMutations(f, 2000, testsigner.New().JWKS(),
		`{"keys":[{"kid":"k","kty":"OKP","crv":"Ed25519","alg":"EdDSA","x":"`+strings.Repeat("E", 43)+`"}]}`,
		`{"keys":[{"kid":"k","kty":"RSA","alg":"RS256","key_ops":["verify"],"e":"AQAB","n":"`+
			strings.Repeat("_", 344)+`"}]}`)
	f.Fuzz(func(t *testing.T, jwks string) {
		keys, _ := token.ParseKeys(jwks)
		for _, key := range keys {
			for _, algorithm := range []string{"ES256", "EdDSA", "RS256"} {
				header := fmt.Appendf(nil, `{"typ":"JWT","kid":"k","alg":%q}`, algorithm)
				_, err := verify(encode(header)+".e30."+strings.Repeat("Q", 86), key)
				if !strings.Contains(fmt.Sprint(err), "signature") {
					t.Fatalf("%q: got error %v", jwks, err)
				}
			}
		}
	})
}

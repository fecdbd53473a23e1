// Package testsigner signs JWTs with a temporary key, for curfewtest and for this module's own tests.
package testsigner

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"

	"curfew.example/go/internal/token"
)

// The issuer and audience in [Claims].
const (
	Issuer   = "https://sessions.example"
	Audience = "test"
)

var encode = base64.RawURLEncoding.EncodeToString

// Signer is an ES256 key.
type Signer struct {
	KeyID string
	Key   *ecdsa.PrivateKey
}

// New generates a key.
func New() *Signer {
	return &Signer{rand.Text(), must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))}
}

// Claims returns the claims for a new session, with a lifetime of 5 minutes.
func Claims(userID string, now time.Time) map[string]any {
	id := make([]byte, 16)
	must(rand.Read(id))
	return map[string]any{
		"iss": Issuer, "aud": Audience, "sub": userID, "sid": "ses_" + encode(id), "client_id": Audience,
		"jti": rand.Text(), "iat": now.Unix(), "exp": now.Unix() + 300, "rev": 1,
	}
}

// JWKS returns the public key as a key set.
func (s *Signer) JWKS() string {
	point := must(s.Key.PublicKey.Bytes())
	return fmt.Sprintf(`{"keys":[{"kty":"EC","crv":"P-256","alg":"ES256","kid":%q,"x":%q,"y":%q}]}`,
		s.KeyID, encode(point[1:33]), encode(point[33:]))
}

// Keys returns the parsed key set.
func (s *Signer) Keys() token.Keys { return must(token.ParseKeys(s.JWKS())) }

// Sign returns a JWT. It panics if the claims can't be encoded as JSON.
func (s *Signer) Sign(claims map[string]any) string { return s.SignPayload(must(json.Marshal(claims))) }

// SignPayload returns a JWT with an arbitrary payload.
func (s *Signer) SignPayload(payload []byte) string {
	signed := encode(fmt.Appendf(nil, `{"alg":"ES256","typ":"at+jwt","kid":%q}`, s.KeyID)) + "." + encode(payload)
	digest := sha256.Sum256([]byte(signed))
	sigR, sigS, err := ecdsa.Sign(rand.Reader, s.Key, digest[:])
	if err != nil {
		panic(err)
	}
	return signed + "." + encode(append(sigR.FillBytes(make([]byte, 32)), sigS.FillBytes(make([]byte, 32))...))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

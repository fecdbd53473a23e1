// Package token parses JWTs and key sets, and runs the checks that don't depend on time or revocations. Its errors
// never contain any part of a JWT.
package token

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"curfew.example/go/internal/strictjson"
)

const (
	maxJWTBytes        = 8192
	maxHeaderDepth     = 4
	maxClaimsDepth     = 16
	maxLifetimeSeconds = 3600
)

var (
	base64URL = base64.RawURLEncoding.Strict()
	// These parameters change what a signature means or where its key comes from.
	forbiddenParameters = []string{"crit", "b64", "jwk", "jku", "x5u", "x5c", "zip", "enc", "cty", "p2c"}
	errFormat           = errors.New("it is not a well-formed JWT")
)

// Unverified is a well-formed JWT whose signature has not been checked.
type Unverified struct {
	KeyID              string
	algorithm, signed  string
	payload, signature []byte
}

// Claims holds the claims of a JWT with a valid signature. It is immutable.
type Claims struct {
	// Key is the key that signed the JWT.
	Key                       *Key
	Issuer, UserID, SessionID string
	ClientID                  string
	NotBeforeMs, ExpiresMs    int64
	// Rev and Change are the log indexes at which the session was created and last changed.
	Rev, Change int64
	payload     string
}

// Parse checks the format and header of a JWT.
func Parse(jwt string) (*Unverified, error) {
	if strings.HasPrefix(jwt, "cft_") {
		return nil, errors.New("it is a session token; exchange it for a JWT with POST /v1/sessions/authenticate")
	}
	if len(jwt) > maxJWTBytes || strings.Count(jwt, ".") != 2 {
		return nil, errFormat
	}
	var segments [3][]byte
	for i, segment := range strings.Split(jwt, ".") {
		if segments[i] = decode(segment); len(segments[i]) == 0 {
			return nil, errFormat
		}
	}
	header := strictjson.ParseFields(string(segments[0]), maxHeaderDepth)
	parsed := &Unverified{
		KeyID:     keyID(header),
		algorithm: header.String("alg"),
		signed:    jwt[:strings.LastIndexByte(jwt, '.')],
		payload:   segments[1],
		signature: segments[2],
	}
	header.Require(isAccessTokenType(header.String("typ")), "typ")
	if header.Err != nil {
		return nil, fmt.Errorf("header: %w", header.Err)
	}
	if slices.ContainsFunc(forbiddenParameters, header.Has) {
		return nil, errors.New("its header contains a forbidden parameter")
	}
	return parsed, nil
}

// IsForeign reports whether a token can't be a Curfew JWT, regardless of which keys the cluster has.
func IsForeign(jwt string) bool {
	parsed, err := Parse(jwt)
	if err != nil {
		return true
	}
	claims := strictjson.ParseFields(string(parsed.payload), maxClaimsDepth)
	SessionID(claims, "sid")
	return claims.Err != nil
}

// Verify checks the signature, the audience, and the types of the claims.
func (u *Unverified) Verify(key *Key, audience string) (*Claims, error) {
	if u.algorithm != key.algorithm || !key.verify([]byte(u.signed), u.signature) {
		return nil, errors.New("its signature is invalid")
	}
	payload := string(u.payload)
	f := strictjson.ParseFields(payload, maxClaimsDepth)
	for _, name := range []string{"sub", "client_id", "jti"} {
		f.Require(f.String(name) != "", name)
	}
	issued, expires := f.Integer("iat"), f.Integer("exp")
	f.Require(issued < expires && expires-issued <= maxLifetimeSeconds, "exp")
	claims := &Claims{
		Key:         key,
		Issuer:      f.String("iss"),
		UserID:      f.String("sub"),
		ClientID:    f.String("client_id"),
		SessionID:   SessionID(f, "sid"),
		NotBeforeMs: issued * 1000,
		ExpiresMs:   expires * 1000,
		Rev:         f.Integer("rev"),
		payload:     payload,
	}
	if f.Has("nbf") {
		claims.NotBeforeMs = max(issued, f.Integer("nbf")) * 1000
	}
	// The protocol treats anything other than an integer as 0.
	claims.Change, _ = strictjson.Integer(f.Object["curfew_change"])
	hasAudience := slices.Contains(audiences(f), audience)
	switch {
	case f.Err != nil:
		return nil, fmt.Errorf("claims: %w", f.Err)
	case f.Has("cnf"):
		return nil, errors.New("it is bound to a key, so it is not a bearer token")
	case !hasAudience:
		return nil, fmt.Errorf("its audience does not include %s", audience)
	}
	return claims, nil
}

// All returns a new copy of all claims.
func (c *Claims) All() map[string]any {
	return strictjson.ParseFields(c.payload, maxClaimsDepth).Object
}

// SessionID reads a required field that contains a session ID.
func SessionID(f *strictjson.Fields, name string) string {
	id := f.String(name)
	encoded, ok := strings.CutPrefix(id, "ses_")
	f.Require(ok && len(decode(encoded)) == 16, name)
	return id
}

func audiences(f *strictjson.Fields) []string {
	if single, ok := f.Object["aud"].(string); ok {
		return []string{single}
	}
	list := f.Strings("aud")
	f.Require(!slices.Contains(list, ""), "aud")
	return list
}

func isAccessTokenType(typ string) bool {
	return strings.EqualFold(typ, "at+jwt") || strings.EqualFold(typ, "application/at+jwt") ||
		strings.EqualFold(typ, "jwt")
}

// decode returns nil unless text is canonical base64url. The length check is needed because even the strict decoder
// skips newlines.
func decode(text string) []byte {
	decoded, err := base64URL.DecodeString(text)
	if err != nil || base64URL.EncodedLen(len(decoded)) != len(text) {
		return nil
	}
	return decoded
}

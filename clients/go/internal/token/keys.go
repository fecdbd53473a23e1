package token

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"

	"curfew.example/go/internal/strictjson"
)

const (
	// MaxJWKSBytes is the size limit for a key set.
	MaxJWKSBytes = 256 << 10
	maxJWKSDepth = 6
	maxKeys      = 64
)

var keyIDPattern = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

// Key is a public key that is bound to one algorithm.
type Key struct {
	ID                  string
	algorithm, material string
	verify              func(message, signature []byte) bool
}

// Equal reports whether two keys accept the same signatures.
func (k *Key) Equal(other *Key) bool {
	return k.algorithm == other.algorithm && k.material == other.material
}

// Keys maps key IDs to keys.
type Keys map[string]*Key

// ParseKeys parses a JWKS. It skips unknown key types and algorithms, but rejects the entire set if a key is invalid.
func ParseKeys(jwks string) (Keys, error) {
	if len(jwks) > MaxJWKSBytes {
		return nil, errors.New("the JWKS is too large")
	}
	set := strictjson.ParseFields(jwks, maxJWKSDepth)
	elements := set.Array("keys")
	if set.Require(len(elements) <= maxKeys, "keys"); set.Err != nil {
		return nil, fmt.Errorf("invalid JWKS: %w", set.Err)
	}
	keys, seen := Keys{}, map[string]bool{}
	for _, element := range elements {
		object, _ := element.(map[string]any)
		jwk := &strictjson.Fields{Object: object}
		id := keyID(jwk)
		jwk.Require(!seen[id], "kid")
		jwk.Require(object["kty"] != "oct", "kty")
		seen[id] = true
		if !isUnknown(object["kty"], "EC", "OKP", "RSA") && !isUnknown(object["alg"], "ES256", "EdDSA", "RS256") {
			keys[id] = parseKey(id, jwk)
		}
		if jwk.Err != nil {
			return nil, fmt.Errorf("invalid key in the JWKS: %w", jwk.Err)
		}
	}
	return keys, nil
}

func keyID(f *strictjson.Fields) string {
	id := f.String("kid")
	f.Require(len(id) <= 64 && keyIDPattern.MatchString(id), "kid")
	return id
}

func isUnknown(value any, known ...string) bool {
	name, ok := value.(string)
	return ok && !slices.Contains(known, name)
}

func parseKey(id string, jwk *strictjson.Fields) *Key {
	jwk.Require(!jwk.Has("use") || jwk.String("use") == "sig", "use")
	jwk.Require(!jwk.Has("key_ops") || slices.Contains(jwk.Strings("key_ops"), "verify"), "key_ops")
	key := &Key{ID: id, algorithm: jwk.String("alg")}
	switch keyType, curve := jwk.String("kty"), jwk.Object["crv"]; {
	case key.algorithm == "ES256" && keyType == "EC" && curve == "P-256":
		key.loadP256(jwk)
	case key.algorithm == "EdDSA" && keyType == "OKP" && curve == "Ed25519":
		key.loadEd25519(jwk)
	case key.algorithm == "RS256" && keyType == "RSA":
		key.loadRSA(jwk)
	default:
		jwk.Require(false, "alg")
	}
	return key
}

func (k *Key) loadP256(jwk *strictjson.Fields) {
	point := slices.Concat([]byte{4}, coordinate(jwk, "x"), coordinate(jwk, "y"))
	public, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), point)
	jwk.Require(err == nil, "y")
	k.material = string(point)
	k.verify = func(message, signature []byte) bool {
		if len(signature) != 64 {
			return false
		}
		digest := sha256.Sum256(message)
		r, s := new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:])
		return ecdsa.Verify(public, digest[:], r, s)
	}
}

func (k *Key) loadEd25519(jwk *strictjson.Fields) {
	public := coordinate(jwk, "x")
	k.material = string(public)
	k.verify = func(message, signature []byte) bool { return ed25519.Verify(public, message, signature) }
}

func (k *Key) loadRSA(jwk *strictjson.Fields) {
	public := &rsa.PublicKey{N: oddInteger(jwk, "n", 2048, 8192), E: int(oddInteger(jwk, "e", 2, 32).Int64())}
	k.material = jwk.String("n") + "." + jwk.String("e")
	k.verify = func(message, signature []byte) bool {
		digest := sha256.Sum256(message)
		return rsa.VerifyPKCS1v15(public, crypto.SHA256, digest[:], signature) == nil
	}
}

func coordinate(jwk *strictjson.Fields, name string) []byte {
	decoded := decode(jwk.String(name))
	jwk.Require(len(decoded) == 32, name)
	return decoded
}

func oddInteger(jwk *strictjson.Fields, name string, minBits, maxBits int) *big.Int {
	decoded := decode(jwk.String(name))
	n := new(big.Int).SetBytes(decoded)
	jwk.Require(n.BitLen() >= minBits && n.BitLen() <= maxBits && n.Bit(0) == 1 && decoded[0] != 0, name)
	return n
}

package follower

import (
	"context"
	"errors"
	"net/url"
	"time"

	"curfew.example/go/internal/core"
	"curfew.example/go/internal/feed"
	"curfew.example/go/internal/strictjson"
	"curfew.example/go/internal/token"
)

const keyRefreshInterval = 5 * time.Minute

// refreshKeys fetches the JWKS at startup, on request, and periodically.
func (f *Follower) refreshKeys(ctx context.Context) {
	for retries := 0; ctx.Err() == nil; {
		delay := keyRefreshInterval
		if f.fetchKeysFromAnyNode(ctx) {
			retries = 0
		} else {
			delay = backoff(200*time.Millisecond, 2*time.Second, retries)
			retries++
		}
		select {
		case <-ctx.Done():
		case <-f.core.KeysRequested():
		case <-time.After(jitter(delay)):
		}
	}
}

func (f *Follower) fetchKeysFromAnyNode(ctx context.Context) bool {
	// Read the request first, so that a fetch for a new cluster ID starts with the node that reported it.
	keyRequest := f.core.KeyRequest()
	for _, node := range f.orderedNodes() {
		set, err := f.fetchKeys(ctx, node)
		if ctx.Err() != nil {
			return false
		}
		if err == nil {
			f.core.SetKeys(keyRequest, set)
			if !set.Stale && len(set.Keys) > 0 {
				f.keyErrors.reset()
				return true
			}
			err = errors.New("the node's keys are not up to date")
		}
		f.keyErrors.record(node, err)
	}
	return false
}

func (f *Follower) fetchKeys(ctx context.Context, node string) (set core.KeySet, err error) {
	if f.core.DiscoversIssuer() {
		if set.Issuer, err = f.fetchIssuer(ctx, node); err != nil {
			return set, err
		}
	}
	r := request{node: node, path: "/.well-known/jwks.json", query: url.Values{"alg": {"all"}}, public: true}
	body, header, err := f.client.fetch(ctx, r, token.MaxJWKSBytes)
	if err != nil {
		return set, err
	}
	set.Stale = header.Get("Curfew-Stale") == "true"
	set.Keys, err = token.ParseKeys(body)
	return set, err
}

func (f *Follower) fetchIssuer(ctx context.Context, node string) (string, error) {
	r := request{node: node, path: "/.well-known/openid-configuration", public: true}
	body, _, err := f.client.fetch(ctx, r, maxMessageBytes)
	if err != nil {
		return "", err
	}
	metadata := strictjson.ParseFields(body, feed.MaxDepth)
	issuer := metadata.String("issuer")
	metadata.Require(issuer != "", "issuer")
	return issuer, metadata.Err
}

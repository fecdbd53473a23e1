package core

import (
	"strings"
	"sync"

	"curfew.example/go/internal/token"
)

const cacheGenerationSize = 10_000

// cache remembers JWTs whose signatures are valid. It approximates LRU eviction with two generations, so that most
// hits need only a read lock.
type cache struct {
	mu                sync.RWMutex
	current, previous map[string]*token.Claims
}

func (c *cache) get(jwt string) *token.Claims {
	c.mu.RLock()
	claims, isCurrent := c.current[jwt]
	if !isCurrent {
		claims = c.previous[jwt]
	}
	c.mu.RUnlock()
	if claims != nil && !isCurrent {
		c.put(jwt, claims)
	}
	return claims
}

func (c *cache) put(jwt string, claims *token.Claims) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil || len(c.current) >= cacheGenerationSize {
		c.current, c.previous = map[string]*token.Claims{}, c.current
	}
	// The JWT may be a substring of a much larger request.
	c.current[strings.Clone(jwt)] = claims
}

package follower

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"
)

// Credentials holds the API key and the trusted CAs, and reloads them after a rejection. It is safe for concurrent use.
type Credentials struct {
	loadAPIKey func() (string, error)
	loadRoots  func() (*x509.CertPool, error)

	mu      sync.Mutex
	current connector
}

// connector is the API key and transport for one attempt at a request.
type connector struct {
	apiKey    string
	roots     *x509.CertPool
	transport *http.Transport
}

// LoadCredentials loads the initial values. A nil pool selects the system's CAs.
func LoadCredentials(loadAPIKey func() (string, error), loadRoots func() (*x509.CertPool, error)) (*Credentials, error) {
	apiKey, keyErr := loadAPIKey()
	roots, rootsErr := loadRoots()
	current := connector{apiKey: apiKey, roots: roots, transport: newTransport(roots)}
	return &Credentials{loadAPIKey: loadAPIKey, loadRoots: loadRoots, current: current}, errors.Join(keyErr, rootsErr)
}

func (c *Credentials) connector() connector {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current
}

// reload loads the credential that caused a request to fail, if any. If loading fails, the previous value stays in use.
func (c *Credentials) reload(cause error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case errors.Is(cause, ErrAPIKeyRejected):
		apiKey, err := c.loadAPIKey()
		if err != nil {
			return err
		}
		c.current.apiKey = apiKey
	case errors.As(cause, new(*tls.CertificateVerificationError)):
		roots, err := c.loadRoots()
		if err != nil || roots.Equal(c.current.roots) {
			return err
		}
		c.current.transport.CloseIdleConnections()
		c.current.roots, c.current.transport = roots, newTransport(roots)
	}
	return nil
}

func newTransport(roots *x509.CertPool) *http.Transport {
	return &http.Transport{
		DialContext:            (&net.Dialer{Timeout: requestTimeout}).DialContext,
		TLSClientConfig:        &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout:    requestTimeout,
		ResponseHeaderTimeout:  requestTimeout,
		MaxResponseHeaderBytes: maxMessageBytes,
		IdleConnTimeout:        time.Minute,
		DisableCompression:     true,
	}
}

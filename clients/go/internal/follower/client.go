package follower

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"curfew.example/go/internal/feed"
)

const (
	// requestTimeout covers an entire response, except for the stream, where it covers only the headers.
	requestTimeout  = 3 * time.Second
	maxPageBytes    = 16 << 20
	maxMessageBytes = 64 << 10
)

// ErrAPIKeyRejected means that a node responded with 401 or 403.
var ErrAPIKeyRejected = errors.New("the API key was rejected")

var errBadRequest = errors.New("the node responded with status 400")

// client sends requests directly through a transport, so it never follows redirects. It uses HTTP/1.1, where
// canceling a request also discards its connection, which may be dead.
type client struct {
	credentials *Credentials
}

type request struct {
	node, path string
	query      url.Values
	// A request with a body is a POST.
	body []byte
	// A public request is sent without the API key.
	public bool
}

// fetch reads a complete response.
func (c *client) fetch(ctx context.Context, r request, maxBytes int64) (string, http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := c.open(ctx, r)
	if err != nil {
		return "", nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxBytes+1))
	if int64(len(body)) > maxBytes {
		err = fmt.Errorf("the response from %s is larger than %d bytes", r.path, maxBytes)
	}
	return string(body), response.Header, err
}

// open returns a response with status 200, whose body the caller must close. It retries once with changed credentials.
func (c *client) open(ctx context.Context, r request) (*http.Response, error) {
	used := c.credentials.connector()
	response, err := used.send(ctx, r)
	if err == nil {
		return response, nil
	}
	if reloadErr := c.credentials.reload(err); reloadErr != nil {
		return nil, fmt.Errorf("%w; %w", err, reloadErr)
	}
	if current := c.credentials.connector(); current != used {
		return current.send(ctx, r)
	}
	return nil, err
}

func (c connector) send(ctx context.Context, r request) (*http.Response, error) {
	out, err := http.NewRequestWithContext(ctx, http.MethodGet, r.node+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	out.URL.RawQuery = r.query.Encode()
	out.Header.Set("Cache-Control", "no-cache")
	if !r.public {
		out.Header.Set("Authorization", "Bearer "+c.apiKey)
		out.Header.Set("Curfew-Scopes", feed.Scopes)
	}
	if r.body != nil {
		out.Method = http.MethodPost
		out.Header.Set("Content-Type", "application/json")
		// This header isn't sent. It lets the transport retry if the node has just closed an idle connection.
		out.Header["Idempotency-Key"] = nil
	}
	response, err := c.transport.RoundTrip(out)
	if errors.As(err, &x509.UnknownAuthorityError{}) {
		return nil, fmt.Errorf("%w; set CURFEW_CA_FILE to the cluster's CA certificate", err)
	}
	if err != nil || response.StatusCode == http.StatusOK {
		return response, err
	}
	response.Body.Close()
	switch status := response.StatusCode; {
	case status == http.StatusUnauthorized && !r.public:
		return nil, fmt.Errorf("%w: check CURFEW_API_KEY or CURFEW_KEY_FILE", ErrAPIKeyRejected)
	case status == http.StatusForbidden && !r.public:
		return nil, fmt.Errorf("%w: it needs the revocations:read scope", ErrAPIKeyRejected)
	case status == http.StatusBadRequest:
		return nil, errBadRequest
	default:
		return nil, fmt.Errorf("the node responded to %s with status %d", r.path, status)
	}
}

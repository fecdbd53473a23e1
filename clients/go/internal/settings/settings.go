// Package settings reads and validates a verifier's settings.
package settings

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"time"

	"curfew.example/go/internal/core"
	"curfew.example/go/internal/follower"
)

const maxNodes = 64

// Settings holds the values that options have set.
type Settings struct {
	FromEnv          bool
	Nodes, Issuers   []string
	APIKey, Audience string
	CA               *string
	Leeway           time.Duration
	Logger           *slog.Logger
	Stale            *StaleMode
	// Fake is a core that curfewtest updates directly. If it is set, the verifier performs no I/O.
	Fake *core.Core
}

// Policy returns the rules for JWTs.
func (s *Settings) Policy() (core.Policy, error) {
	if s.Leeway < 0 || s.Leeway > 10*time.Second {
		return core.Policy{}, errors.New("the leeway must be from 0 to 10 seconds")
	}
	issuers, err := s.list(s.Issuers, "CURFEW_ISSUER")
	acceptSeconds, staleErr := s.acceptSeconds()
	return core.Policy{
		Issuers:       issuers,
		Audience:      cmp.Or(clean(s.Audience), s.env("CURFEW_AUDIENCE"), "curfew"),
		LeewayMs:      s.Leeway.Milliseconds(),
		AcceptSeconds: acceptSeconds,
	}, errors.Join(err, staleErr)
}

// Connection returns the settings for reaching the cluster.
func (s *Settings) Connection() (follower.Config, error) {
	nodes, nodesErr := s.nodes()
	// A reload reads the same files again, even if the environment has changed.
	key, keyFile := clean(s.APIKey), ""
	if key == "" {
		key, keyFile = s.env("CURFEW_API_KEY"), s.env("CURFEW_KEY_FILE")
	}
	caFile := s.env("CURFEW_CA_FILE")
	credentials, credentialsErr := follower.LoadCredentials(
		func() (string, error) { return s.apiKey(key, keyFile) },
		func() (*x509.CertPool, error) { return s.roots(caFile) },
	)
	logger := cmp.Or(s.Logger, slog.Default()).With("component", "curfew")
	config := follower.Config{Nodes: nodes, Credentials: credentials, Logger: logger}
	return config, errors.Join(nodesErr, credentialsErr)
}

func (s *Settings) nodes() ([]string, error) {
	nodes, err := s.list(s.Nodes, "CURFEW_URL")
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 {
		return []string{"http://127.0.0.1:7400"}, nil
	}
	if len(nodes) > maxNodes {
		return nil, fmt.Errorf("too many node URLs; specify at most %d", maxNodes)
	}
	for i, node := range nodes {
		// The errors omit the URL because it may contain a password.
		u, err := url.Parse(node)
		switch {
		case err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "":
			return nil, fmt.Errorf("node URL %d is invalid; use a URL such as https://10.0.0.1:7400", i+1)
		case u.User != nil:
			return nil, fmt.Errorf("node URL %d contains a username or password; set the API key instead", i+1)
		case strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "":
			return nil, fmt.Errorf("node URL %d has a path or query; specify only the scheme, host, and port", i+1)
		}
		nodes[i] = (&url.URL{Scheme: u.Scheme, Host: u.Host}).String()
	}
	return nodes, nil
}

func (s *Settings) apiKey(key, path string) (string, error) {
	if path != "" {
		stored, err := readFile(path)
		if err != nil {
			return "", fmt.Errorf("cannot read the file in CURFEW_KEY_FILE: %w", err)
		}
		if key != "" && key != stored {
			return "", errors.New("CURFEW_API_KEY and CURFEW_KEY_FILE hold different keys; unset one of them")
		}
		key = stored
	}
	switch {
	case key == "" && !s.FromEnv:
		return "", errors.New("no API key; pass curfew.FromEnv() or curfew.WithAPIKey(key)")
	case key == "":
		return "", errors.New("no API key in CURFEW_API_KEY or CURFEW_KEY_FILE; " +
			"run `curfew applications add NAME > NAME.env`, and start the service with those variables")
	case strings.ContainsFunc(key, func(r rune) bool { return r < '!' || r > '~' }):
		return "", errors.New("the API key contains whitespace or other invalid characters; copy it again")
	}
	return key, nil
}

func (s *Settings) roots(path string) (*x509.CertPool, error) {
	pem, source := s.CA, "the value passed to WithCA"
	if pem == nil && path != "" {
		content, err := readFile(path)
		if err != nil {
			return nil, fmt.Errorf("cannot read the file in CURFEW_CA_FILE, %s: %w", path, err)
		}
		pem, source = &content, "the file in CURFEW_CA_FILE"
	}
	if pem == nil {
		return nil, nil
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(clean(*pem))) {
		return nil, fmt.Errorf("%s contains no PEM certificate", source)
	}
	return roots, nil
}

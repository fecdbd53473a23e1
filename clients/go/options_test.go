package curfew_test

import (
	"context"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/internal/testnode"
	"curfew.example/go/internal/testsigner"
	"curfew.example/go/internal/testutil"
)

func writeFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	testutil.WantError(t, os.WriteFile(path, []byte(content), 0o600), nil)
	return path
}

// setEnvironment configures a TLS node, with the values formatted as Windows tools would save them.
func setEnvironment(t *testing.T) *testnode.Node {
	node := testnode.New()
	server := httptest.NewTLSServer(node)
	t.Cleanup(server.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	t.Setenv("CURFEW_URL", "\uFEFF\""+server.URL+"/, "+server.URL+"\"\r")
	t.Setenv("CURFEW_API_KEY", "")
	t.Setenv("CURFEW_KEY_FILE", writeFile(t, "\xff\xfe"+strings.ReplaceAll(testnode.APIKey+"\r\n", "", "\x00")[1:]))
	t.Setenv("CURFEW_CA_FILE", writeFile(t, "\uFEFF"+strings.ReplaceAll(string(ca), "\n", "\r\n")))
	t.Setenv("CURFEW_AUDIENCE", "'test'\r")
	t.Setenv("CURFEW_ISSUER", "old, new,")
	return node
}

func TestFromEnv(t *testing.T) {
	node := setEnvironment(t)
	v := newVerifier(t, curfew.FromEnv())
	testutil.WantError(t, ready(t, v), nil)
	invalid := curfew.ErrTokenInvalid
	for issuer, want := range map[string]error{"old": nil, "new": nil, "": invalid, testsigner.Issuer: invalid} {
		claims := testsigner.Claims("ada", time.Now())
		claims["iss"] = issuer
		testutil.WantError(t, testutil.Err(v.Verify(node.Signer.Sign(claims))), want)
	}
}

func TestBothKeyVariablesMayBeSet(t *testing.T) {
	setEnvironment(t)
	t.Setenv("CURFEW_API_KEY", testnode.APIKey)
	testutil.WantError(t, ready(t, newVerifier(t, curfew.FromEnv())), nil)
	// A key in code overrides both variables, even if they disagree.
	t.Setenv("CURFEW_API_KEY", "cfk_other")
	testutil.WantError(t, ready(t, newVerifier(t, curfew.FromEnv(), curfew.WithAPIKey(testnode.APIKey))), nil)
}

func TestReadyExplainsAnUntrustedCertificate(t *testing.T) {
	setEnvironment(t)
	t.Setenv("CURFEW_CA_FILE", "")
	v := newVerifier(t, curfew.FromEnv())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	testutil.Eventually(t, "the error suggests a fix", func() bool {
		return strings.Contains(fmt.Sprint(v.Ready(ctx)), "set CURFEW_CA_FILE")
	})
}

func TestInvalidSettings(t *testing.T) {
	setEnvironment(t)
	check := func(want string, options ...curfew.Option) {
		message := fmt.Sprint(testutil.Err(curfew.New(append(options, curfew.FromEnv())...)))
		if !strings.Contains(message, want) || strings.Contains(message, "secret") {
			t.Errorf("got %q, want an error with %q and no secret", message, want)
		}
	}
	url := serve(t, testnode.New().ServeHTTP)
	check("is invalid", curfew.WithNodes(strings.TrimPrefix(url, "http://")))
	check("password", curfew.WithNodes(strings.Replace(url, "//", "//user:secret@", 1)))
	check("path", curfew.WithNodes(url+"/secret"))
	check("too many", curfew.WithNodes(strings.Repeat(url+",", 65)))
	check("only separators", curfew.WithIssuers(","))
	check("whitespace", curfew.WithAPIKey("secret key"))
	check("no PEM", curfew.WithCA(nil))
	check("leeway", curfew.WithLeeway(11*time.Second))
	check("1 to 86400", curfew.WithStale(curfew.AcceptUntil(0)))
	t.Setenv("CURFEW_ACCEPT_SECONDS", "60")
	check("requires CURFEW_STALE=accept")
	t.Setenv("CURFEW_STALE", "ask")
	check("fail_closed or accept")
	t.Setenv("CURFEW_STALE", "'accept'\r")
	for _, seconds := range []string{"", "0", "-1", "1m", "86401", "18446744075"} {
		t.Setenv("CURFEW_ACCEPT_SECONDS", seconds)
		check("1 to 86400")
	}
	newVerifier(t, curfew.WithStale(curfew.FailClosed()), curfew.FromEnv())
	t.Setenv("CURFEW_API_KEY", "cfk_secret_1")
	t.Setenv("CURFEW_KEY_FILE", writeFile(t, "cfk_secret_2"))
	check("CURFEW_API_KEY and CURFEW_KEY_FILE hold different keys")
	t.Setenv("CURFEW_KEY_FILE", "cfk_secret")
	check("cannot read")
	t.Setenv("CURFEW_API_KEY", "")
	check("cannot read")
	t.Setenv("CURFEW_KEY_FILE", "")
	check("no API key")
}

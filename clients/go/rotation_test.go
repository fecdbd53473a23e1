package curfew_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	curfew "curfew.example/go"
	"curfew.example/go/internal/testnode"
	"curfew.example/go/internal/testsigner"
	"curfew.example/go/internal/testutil"
)

func TestRereadsRejectedKeyFile(t *testing.T) {
	for _, path := range []string{"/v1/revocations", streamPath, "/v1/revocations/ack"} {
		t.Run(path, func(t *testing.T) {
			node, keyFile := testnode.New(), writeFile(t, "cfk_old")
			t.Setenv("CURFEW_API_KEY", "")
			t.Setenv("CURFEW_KEY_FILE", keyFile)
			url := serve(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != path {
					r.Header.Set("Authorization", "Bearer "+testnode.APIKey)
				} else if err := os.WriteFile(keyFile, []byte("\uFEFF"+testnode.APIKey+"\r\n"), 0o600); err != nil {
					t.Error(err)
				}
				node.ServeHTTP(w, r)
			})
			v := newVerifier(t, curfew.FromEnv(), curfew.WithNodes(url), curfew.WithAudience(testsigner.Audience))
			testutil.WantError(t, ready(t, v), nil)
			checkRevocation(t, node, v)
		})
	}
}

func TestRereadsCAFileAfterUntrustedCertificate(t *testing.T) {
	setEnvironment(t)
	public, private, err := ed25519.GenerateKey(nil)
	testutil.WantError(t, err, nil)
	oldCA, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	testutil.WantError(t, err, nil)
	newFile := os.Getenv("CURFEW_CA_FILE")
	file := writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: oldCA})))
	t.Setenv("CURFEW_CA_FILE", file)
	v := newVerifier(t, curfew.FromEnv())

	testutil.WantError(t, os.Truncate(file, 0), nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	testutil.Eventually(t, "the empty file is reported", func() bool {
		return strings.Contains(fmt.Sprint(v.Ready(ctx)), "no PEM certificate")
	})
	testutil.WantError(t, os.Rename(newFile, file), nil)
	testutil.WantError(t, ready(t, v), nil)
}

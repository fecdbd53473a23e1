package testutil

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// CheckStreamStops disconnects from a stream over HTTP/1.1 and HTTP/2, and waits for its handler to call stopped.
func CheckStreamStops(t *testing.T, authorization string, newHandler func(stopped func()) http.Handler) {
	for _, http2 := range []bool{false, true} {
		var stopped atomic.Bool
		server := httptest.NewUnstartedServer(newHandler(func() { stopped.Store(true) }))
		server.EnableHTTP2 = http2
		server.StartTLS()
		request, err := http.NewRequest("GET", server.URL, nil)
		WantError(t, err, nil)
		request.Header.Set("Authorization", authorization)
		response, err := server.Client().Do(request)
		WantError(t, err, nil)
		response.Body.Close()
		Eventually(t, "the handler stops", stopped.Load)
		// This isn't deferred, because it would wait forever for a handler that didn't stop.
		server.Close()
	}
}

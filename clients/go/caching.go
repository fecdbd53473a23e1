package curfew

import (
	"bufio"
	"net"
	"net/http"
	"strings"
)

// cacheHeaderWriter keeps shared caches from serving one user's response to another. It sets its headers just before
// they are sent, so that the handler can't overwrite them by accident.
type cacheHeaderWriter struct {
	http.ResponseWriter
	authenticated, done bool
}

func (w *cacheHeaderWriter) WriteHeader(status int) {
	if status >= http.StatusOK {
		w.setHeaders()
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *cacheHeaderWriter) Write(data []byte) (int, error) {
	w.setHeaders()
	return w.ResponseWriter.Write(data)
}

// Flush implements [http.Flusher], which has no way to report an error.
func (w *cacheHeaderWriter) Flush() { _ = w.FlushError() }

func (w *cacheHeaderWriter) FlushError() error {
	w.setHeaders()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Hijack implements [http.Hijacker] for WebSocket libraries.
func (w *cacheHeaderWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

// Unwrap supports [http.ResponseController].
func (w *cacheHeaderWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *cacheHeaderWriter) setHeaders() {
	if w.done {
		return
	}
	w.done = true
	w.Header().Add("Vary", "Cookie, Authorization")
	if w.authenticated {
		makePrivate(w.Header())
	}
}

func makePrivate(header http.Header) {
	directives := []string{"private"}
	for directive := range strings.SplitSeq(strings.Join(header.Values("Cache-Control"), ","), ",") {
		directive = strings.TrimSpace(directive)
		switch lower := strings.ToLower(directive); {
		case lower == "no-store" || strings.HasPrefix(lower, "s-maxage="):
			return
		case lower != "" && lower != "public" && lower != "private":
			directives = append(directives, directive)
		}
	}
	header.Set("Cache-Control", strings.Join(directives, ", "))
}

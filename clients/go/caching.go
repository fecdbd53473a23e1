package curfew

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
)

// cacheHeaderWriter keeps shared caches from serving one user's response to another. It sets its headers just before
// they are sent, so that the handler can't overwrite them by accident.
//
// It implements the optional interfaces of net/http's writers, because frameworks find them with type assertions.
type cacheHeaderWriter struct {
	http.ResponseWriter
	request       *http.Request
	private, done bool
	notifyOnce    sync.Once
	closed        chan bool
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

// CloseNotify implements [http.CloseNotifier], which Gin uses to end streams. It relies on the request's context,
// because other middleware may have hidden the server's implementation.
func (w *cacheHeaderWriter) CloseNotify() <-chan bool {
	w.notifyOnce.Do(func() {
		w.closed = make(chan bool, 1)
		context.AfterFunc(w.request.Context(), func() { w.closed <- true })
	})
	return w.closed
}

// ReadFrom implements [io.ReaderFrom], which lets the server send files without copying them.
func (w *cacheHeaderWriter) ReadFrom(source io.Reader) (int64, error) {
	w.setHeaders()
	return io.Copy(w.ResponseWriter, source)
}

// WriteString implements [io.StringWriter].
func (w *cacheHeaderWriter) WriteString(text string) (int, error) {
	w.setHeaders()
	return io.WriteString(w.ResponseWriter, text)
}

// Push implements [http.Pusher].
func (w *cacheHeaderWriter) Push(target string, options *http.PushOptions) error {
	if pusher, ok := w.ResponseWriter.(http.Pusher); ok {
		return pusher.Push(target, options)
	}
	return http.ErrNotSupported
}

// Unwrap supports [http.ResponseController].
func (w *cacheHeaderWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *cacheHeaderWriter) setHeaders() {
	if w.done {
		return
	}
	w.done = true
	w.Header().Add("Vary", "Cookie, Authorization")
	if w.private {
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

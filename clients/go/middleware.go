package curfew

import (
	"encoding/json"
	"errors"
	"net/http"
)

// Require returns a handler that calls next only if the request has a valid bearer JWT, and otherwise responds with
// [WriteError]. Use [FromContext] to get the session, and [Verifier.Watch] if the response is a stream.
//
// Responses get "Vary: Cookie, Authorization". They also get "Cache-Control: private", unless next sets s-maxage or
// no-store.
func (v *Verifier) Require(next http.Handler) http.Handler {
	return v.authenticate(next, func(error) bool { return false })
}

// Optional is like [Verifier.Require], but also calls next, without a session, if the request has no bearer token.
// An invalid token is still rejected, as is every JWT while the verifier is stale.
func (v *Verifier) Optional(next http.Handler) http.Handler {
	return v.authenticate(next, func(err error) bool { return errors.Is(err, ErrTokenMissing) })
}

// Identify is like [Verifier.Optional], but never rejects a request, so it doesn't protect next. If the JWT is invalid
// or the verifier is stale, it calls next without a session, and [ErrorFromContext] returns the reason.
//
// Use it for public pages that must work during an outage, or around a router that has its own kind of middleware.
func (v *Verifier) Identify(next http.Handler) http.Handler {
	return v.authenticate(next, func(error) bool { return true })
}

func (v *Verifier) authenticate(next http.Handler, tolerates func(error) bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		session, err := v.VerifyAuthorization(r.Header.Values("Authorization"))
		if err != nil && !tolerates(err) {
			WriteError(w, err)
			return
		}
		if err == nil {
			r = r.WithContext(NewContext(r.Context(), session))
		} else if !errors.Is(err, ErrTokenMissing) {
			r = r.WithContext(withRejection(r.Context(), err))
		}
		writer := &cacheHeaderWriter{ResponseWriter: w, request: r, private: !errors.Is(err, ErrTokenMissing)}
		// The handler may return without writing anything.
		defer writer.setHeaders()
		next.ServeHTTP(writer, r)
	})
}

// WriteError responds to a verification error with a problem details document (RFC 9457). The status is 503 for
// [ErrStale], 401 for the other verification errors, and 500 for any other error.
func WriteError(w http.ResponseWriter, err error) {
	const challenge = `Bearer realm="curfew"`
	header, status, code := w.Header(), http.StatusUnauthorized, ErrorCode(err)
	stepUp, isStepUp := errors.AsType[*stepUpError](err)
	switch {
	case code == "":
		status, code, err = http.StatusInternalServerError, "internal", errors.New("the session could not be checked")
	case errors.Is(err, ErrStale):
		// Omit the details, because an error from Ready contains the addresses of the nodes.
		status, err = http.StatusServiceUnavailable, ErrStale
		header.Set("Retry-After", "1")
	case errors.Is(err, ErrTokenMissing):
		header.Set("WWW-Authenticate", challenge)
	case isStepUp:
		header.Set("WWW-Authenticate", challenge+`, error="insufficient_user_authentication"`+stepUp.parameters())
	default:
		header.Set("WWW-Authenticate", challenge+`, error="invalid_token", error_description="`+code+`"`)
	}
	header.Set("Content-Type", "application/problem+json")
	header.Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	// This fails only if the client has disconnected.
	_ = encoder.Encode(map[string]any{
		"type":   "urn:curfew:problem:" + code,
		"title":  http.StatusText(status),
		"status": status,
		"code":   code,
		"detail": err.Error(),
	})
}

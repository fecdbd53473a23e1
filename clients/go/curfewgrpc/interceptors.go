// Package curfewgrpc authenticates gRPC calls with a Curfew verifier.
//
// Clients send "authorization: Bearer <JWT>" as metadata, and handlers get the session from [curfew.FromContext]. A
// rejected call fails with Unauthenticated, or with Unavailable if the verifier is stale. The status message begins
// with the [curfew.ErrorCode].
package curfewgrpc

import (
	"context"
	"errors"

	curfew "curfew.example/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Option configures an interceptor.
type Option func(*config)

type config struct{ public map[string]bool }

// WithPublicMethods exempts methods from authentication. Use full names, such as "/grpc.health.v1.Health/Check".
func WithPublicMethods(fullNames ...string) Option {
	return func(c *config) {
		for _, name := range fullNames {
			c.public[name] = true
		}
	}
}

// ServerOptions returns options for [grpc.NewServer] that protect both unary and streaming methods.
func ServerOptions(verifier *curfew.Verifier, options ...Option) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(UnaryServerInterceptor(verifier, options...)),
		grpc.ChainStreamInterceptor(StreamServerInterceptor(verifier, options...)),
	}
}

// UnaryServerInterceptor authenticates unary calls. A revocation doesn't interrupt a unary call that has started.
func UnaryServerInterceptor(verifier *curfew.Verifier, options ...Option) grpc.UnaryServerInterceptor {
	c := newConfig(options)
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if c.public[info.FullMethod] {
			return handler(ctx, request)
		}
		session, err := authenticate(ctx, verifier)
		if err != nil {
			return nil, StatusError(err)
		}
		return handler(curfew.NewContext(ctx, session), request)
	}
}

// StreamServerInterceptor authenticates streaming calls, and ends them under the conditions of
// [curfew.Verifier.Watch], even if the handler is blocked. The handler's context is then canceled, and Send and Recv
// return errors.
//
// The handler runs in a separate goroutine, so it may still be running when earlier interceptors see the call end. A
// panic in the handler is logged and, unless the call has already ended, propagated to those interceptors.
func StreamServerInterceptor(verifier *curfew.Verifier, options ...Option) grpc.StreamServerInterceptor {
	c := newConfig(options)
	return func(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		if c.public[info.FullMethod] {
			return handler(server, stream)
		}
		session, err := authenticate(stream.Context(), verifier)
		if err != nil {
			return StatusError(err)
		}
		ctx, stop := verifier.Watch(curfew.NewContext(stream.Context(), session), session)
		defer stop()
		return (&watchedStream{stream, ctx}).serve(server, handler)
	}
}

func newConfig(options []Option) config {
	c := config{public: map[string]bool{}}
	for _, option := range options {
		option(&c)
	}
	return c
}

func authenticate(ctx context.Context, verifier *curfew.Verifier) (curfew.Session, error) {
	return verifier.VerifyAuthorization(metadata.ValueFromIncomingContext(ctx, "authorization"))
}

// StatusError converts a verification error, such as one from [curfew.Session.Require], for a handler to return.
func StatusError(err error) error {
	code := codes.Unauthenticated
	if errors.Is(err, curfew.ErrStale) {
		code = codes.Unavailable
	}
	return status.Errorf(code, "%s: %v", curfew.ErrorCode(err), err)
}

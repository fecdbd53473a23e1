package curfewgrpc

import (
	"cmp"
	"context"
	"runtime/debug"

	curfew "curfew.example/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/status"
)

// watchedStream stops passing messages as soon as its watch ends.
type watchedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s *watchedStream) Context() context.Context { return s.ctx }

func (s *watchedStream) SendMsg(message any) error {
	return s.transfer(s.ServerStream.SendMsg, message)
}

func (s *watchedStream) RecvMsg(message any) error {
	return s.transfer(s.ServerStream.RecvMsg, message)
}

func (s *watchedStream) transfer(operation func(any) error, message any) error {
	if err := s.err(); err != nil {
		return err
	}
	err := operation(message)
	if err != nil {
		// gRPC cancels the context after a failure, which must not hide the original error.
		return cmp.Or(s.rejection(), err)
	}
	return s.err()
}

// serve runs the handler in a goroutine. Canceling a derived context doesn't unblock RecvMsg or SendMsg, so the only
// way to end the call is to return from the interceptor.
func (s *watchedStream) serve(server any, handler grpc.StreamHandler) error {
	if err := s.err(); err != nil {
		return err
	}
	// This error remains if the handler calls runtime.Goexit.
	handlerErr := status.Error(codes.Internal, "the handler exited without returning")
	var panicValue any
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if panicValue = recover(); panicValue != nil {
				grpclog.Errorf("curfewgrpc: panic in a stream handler: %v\n%s", panicValue, debug.Stack())
			}
		}()
		handlerErr = handler(server, s)
	}()
	select {
	case <-done:
	case <-s.ctx.Done():
		if err := s.rejection(); err != nil {
			return err
		}
		<-done
	}
	if panicValue != nil {
		panic(panicValue)
	}
	// A handler that returns nil on cancellation must not make a truncated stream look complete.
	return cmp.Or(s.rejection(), handlerErr)
}

// rejection returns an error if the verifier ended the watch.
func (s *watchedStream) rejection() error {
	if cause := context.Cause(s.ctx); curfew.ErrorCode(cause) != "" {
		return StatusError(cause)
	}
	return nil
}

// err returns an error if the watch has ended for any reason.
func (s *watchedStream) err() error {
	if err := s.ctx.Err(); err != nil {
		return cmp.Or(s.rejection(), status.FromContextError(err).Err())
	}
	return nil
}

package curfewgrpc_test

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	curfew "curfew.example/go"
	"curfew.example/go/curfewgrpc"
	"curfew.example/go/curfewtest"
	"curfew.example/go/internal/testutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

type message = healthpb.HealthCheckRequest

// userServer reports the caller's user ID in an error.
type userServer struct {
	healthpb.UnimplementedHealthServer
}

func (userServer) Check(ctx context.Context, _ *message) (*healthpb.HealthCheckResponse, error) {
	session, _ := curfew.FromContext(ctx)
	return nil, status.Errorf(codes.NotFound, "user %q", session.UserID)
}

func reportUser(stream grpc.ServerStream) error {
	return testutil.Err(userServer{}.Check(stream.Context(), nil))
}

type fixture struct {
	*curfewtest.Fake
	t       *testing.T
	session curfewtest.Session
	conn    *grpc.ClientConn
}

func newFixture(t *testing.T, handler func(grpc.ServerStream) error, options ...curfewgrpc.Option) *fixture {
	fake := curfewtest.New()
	server := grpc.NewServer(append(curfewgrpc.ServerOptions(fake.Verifier, options...),
		grpc.StreamInterceptor(recoverPanics),
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error { return handler(stream) }))...)
	healthpb.RegisterHealthServer(server, userServer{})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.WantError(t, err, nil)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	conn, err := grpc.NewClient(listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(1<<16))
	testutil.WantError(t, err, nil)
	t.Cleanup(func() { conn.Close() })
	return &fixture{fake, t, fake.Start("ada", nil), conn}
}

func recoverPanics(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = status.Errorf(codes.Internal, "recovered %v", value)
		}
	}()
	return next(server, stream)
}

func (f *fixture) context(jwt string) context.Context {
	ctx, cancel := context.WithTimeout(f.t.Context(), testutil.Timeout)
	f.t.Cleanup(cancel)
	if jwt == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+jwt)
}

func (f *fixture) open(jwt string) grpc.ClientStream {
	description := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := f.conn.NewStream(f.context(jwt), description, "/test.Test/Stream")
	testutil.WantError(f.t, err, nil)
	return stream
}

// checkCalls makes a unary call and a streaming call.
func (f *fixture) checkCalls(jwt string, code codes.Code, prefix string) {
	f.t.Helper()
	wantStatus(f.t, testutil.Err(healthpb.NewHealthClient(f.conn).Check(f.context(jwt), &message{})), code, prefix)
	wantStatus(f.t, drain(f.open(jwt)), code, prefix)
}

func drain(stream interface{ RecvMsg(any) error }) (err error) {
	for err == nil {
		err = stream.RecvMsg(&message{})
	}
	return err
}

func wantStatus(t *testing.T, err error, code codes.Code, prefix string) {
	t.Helper()
	if s := status.Convert(err); s.Code() != code || !strings.HasPrefix(s.Message(), prefix) {
		t.Fatalf("got %v, want %v with %q", err, code, prefix)
	}
}

func TestStatusCodes(t *testing.T) {
	f := newFixture(t, reportUser, curfewgrpc.WithPublicMethods("/test.Test/Other"))
	f.checkCalls(f.session.JWT, codes.NotFound, `user "ada"`)
	f.checkCalls("", codes.Unauthenticated, "token_missing")
	f.checkCalls("a.b.c", codes.Unauthenticated, "token_invalid")
	f.SetStale(true)
	f.checkCalls(f.session.JWT, codes.Unavailable, "verifier_stale")
	f.SetStale(false)
	f.Revoke(f.session)
	f.checkCalls(f.session.JWT, codes.Unauthenticated, "session_revoked")
}

func TestPublicMethods(t *testing.T) {
	public := curfewgrpc.WithPublicMethods(healthpb.Health_Check_FullMethodName, "/test.Test/Stream")
	newFixture(t, reportUser, public).checkCalls("", codes.NotFound, `user ""`)
}

func TestBlockedStreamEnds(t *testing.T) {
	handlers := map[string]func(grpc.ServerStream) error{
		"in Recv": func(stream grpc.ServerStream) error { return drain(stream) },
		"in Send": func(stream grpc.ServerStream) (err error) {
			for err == nil {
				err = stream.SendMsg(&message{Service: strings.Repeat("x", 1<<20)})
			}
			return err
		},
		"on its context": func(stream grpc.ServerStream) error {
			<-stream.Context().Done()
			return stream.SendMsg(&message{})
		},
	}
	for _, ending := range []struct {
		code    codes.Code
		reason  string
		trigger func(*fixture)
	}{
		{codes.Unauthenticated, "session_revoked", func(f *fixture) { f.Revoke(f.session) }},
		{codes.Unauthenticated, "session_changed", func(f *fixture) { f.Change(f.session, nil) }},
		{codes.Unauthenticated, "token_expired", func(f *fixture) { f.Advance(time.Hour) }},
		{codes.Unavailable, "verifier_stale", func(f *fixture) { f.SetStale(true) }},
		{codes.Unavailable, "verifier_stale", func(f *fixture) { f.Verifier.Close() }},
	} {
		for name, block := range handlers {
			t.Run(ending.reason+" "+name, func(t *testing.T) {
				unblocked := make(chan error, 1)
				f := newFixture(t, func(stream grpc.ServerStream) error {
					err := stream.SendHeader(nil)
					unblocked <- block(stream)
					return err
				})
				stream := f.open(f.session.JWT)
				testutil.WantError(t, testutil.Err(stream.Header()), nil)
				ending.trigger(f)
				wantStatus(t, <-unblocked, ending.code, ending.reason)
				wantStatus(t, drain(stream), ending.code, ending.reason)
			})
		}
	}
}

func TestStreamEndsEvenIfTheHandlerNeverReturns(t *testing.T) {
	f := newFixture(t, func(stream grpc.ServerStream) error {
		defer func() { <-t.Context().Done() }()
		return stream.SendMsg(&message{})
	})
	stream := f.open(f.session.JWT)
	testutil.WantError(t, stream.RecvMsg(&message{}), nil)
	f.Revoke(f.session)
	wantStatus(t, drain(stream), codes.Unauthenticated, "session_revoked")
}

func TestStreamFinishesWhileItsSessionIsActive(t *testing.T) {
	f := newFixture(t, func(stream grpc.ServerStream) (err error) {
		for err == nil && stream.RecvMsg(&message{}) != io.EOF {
			err = stream.SendMsg(&message{})
		}
		return err
	})
	stream := f.open(f.session.JWT)
	for range 2 {
		testutil.WantError(t, stream.SendMsg(&message{}), nil)
		testutil.WantError(t, stream.RecvMsg(&message{}), nil)
		f.Advance(time.Minute)
	}
	testutil.WantError(t, stream.CloseSend(), nil)
	testutil.WantError(t, drain(stream), io.EOF)
}

func TestPanicReachesEarlierInterceptors(t *testing.T) {
	f := newFixture(t, func(grpc.ServerStream) error { panic("deliberate") })
	wantStatus(t, drain(f.open(f.session.JWT)), codes.Internal, "recovered deliberate")
}

package curfewgrpc_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"curfew.example/go/curfewgrpc"
	"curfew.example/go/curfewtest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

func ExampleServerOptions() {
	fake := curfewtest.New() // In production, use curfew.New(curfew.FromEnv()).
	server := grpc.NewServer(curfewgrpc.ServerOptions(fake.Verifier)...)
	healthpb.RegisterHealthServer(server, health.NewServer())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Stop()

	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	session := fake.Start("ada", nil)
	ctx := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+session.JWT)
	for range 2 {
		_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		fmt.Println(status.Code(err))
		fake.Revoke(session)
	}
	// Output:
	// OK
	// Unauthenticated
}

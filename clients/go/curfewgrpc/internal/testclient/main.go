// Command testclient calls the gRPC health service for clients/suite/go_manual.py. Its arguments are the address and
// either "check" or "watch", and it reads the JWT from the environment. It prints the status code of each response.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: JWT=... testclient ADDRESS check|watch")
	}
	conn, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+os.Getenv("JWT"))
	client := healthpb.NewHealthClient(conn)
	if os.Args[2] == "check" {
		_, err = client.Check(ctx, &healthpb.HealthCheckRequest{})
	} else {
		err = watch(ctx, client)
	}
	fmt.Println(status.Code(err))
}

func watch(ctx context.Context, client healthpb.HealthClient) error {
	stream, err := client.Watch(ctx, &healthpb.HealthCheckRequest{})
	for err == nil {
		if _, err = stream.Recv(); err == nil {
			fmt.Println("OK")
		}
	}
	return err
}

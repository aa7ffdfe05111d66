// Judges the module `naming` of Stanchion's Rust client with etcd's Go packages of that name. Each side must find the
// endpoints of the other one. The program `naming` (client/examples) is the Rust side.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"reflect"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const target = "services/web"

// instances are the endpoints of the target by name.
type instances = map[string]endpoints.Endpoint

func main() {
	harness.Run("naming", func(j *harness.Judge) error {
		for _, release := range []string{harness.Ours, "3.7"} {
			if err := judge(j, release); err != nil {
				return fmt.Errorf("%s: %w", release, err)
			}
		}
		return nil
	})
}

func judge(j *harness.Judge, release string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*harness.Patience)
	defer cancel()
	server, err := harness.Start(release, j.Temp(release))
	if err != nil {
		return err
	}
	defer server.Kill()
	client, err := server.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	manager, err := endpoints.NewManager(client, target)
	if err != nil {
		return err
	}
	// The Rust program registers this gRPC server.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	service := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(service, health.NewServer())
	go func() { _ = service.Serve(listener) }()
	defer service.Stop()

	rust := endpoints.Endpoint{Addr: listener.Addr().String(), Metadata: map[string]any{"weight": 2.5, "zone": "<ü>"}}
	metadata, err := json.Marshal(rust.Metadata)
	if err != nil {
		return err
	}
	program := exec.CommandContext(ctx, harness.Example("naming"), server.Endpoint, target, "rust", rust.Addr, string(metadata))
	program.Stderr = os.Stderr
	input, inputErr := program.StdinPipe()
	output, outputErr := program.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, program.Start()); err != nil {
		return err
	}
	lines := bufio.NewScanner(output)
	j.Check(printed(lines, instances{"rust": rust}), "%s: Rust finds its own endpoint", release)
	j.Check(listed(ctx, manager, instances{target + "/rust": rust}), "%s: Go's manager lists it with its metadata", release)
	j.Check(called(ctx, client), "%s: a gRPC call reaches it through Go's resolver", release)

	first, second := endpoints.Endpoint{Addr: "[::1]:1"}, endpoints.Endpoint{Addr: "127.0.0.1:2", Metadata: []any{"a", true}}
	for _, step := range []struct {
		what    string
		updates []*endpoints.UpdateWithOpts
		want    instances
	}{
		{"adds", []*endpoints.UpdateWithOpts{endpoints.NewAddUpdateOpts(target+"/go/1", first)}, instances{"rust": rust, "go/1": first}},
		{"replaces", []*endpoints.UpdateWithOpts{
			endpoints.NewDeleteUpdateOpts(target + "/go/1"), endpoints.NewAddUpdateOpts(target+"/go/2", second),
		}, instances{"rust": rust, "go/2": second}},
	} {
		if err := harness.Again(ctx, func(ctx context.Context) error { return manager.Update(ctx, step.updates) }); err != nil {
			return err
		}
		j.Check(printed(lines, step.want), "%s: Rust follows when Go's manager %s an endpoint", release, step.what)
	}
	if err := errors.Join(input.Close(), program.Wait()); err != nil {
		return err
	}
	j.Check(listed(ctx, manager, instances{target + "/go/2": second}), "%s: the endpoint ends with its lease", release)
	return nil
}

// printed reads the output of the Rust program up to a line with these endpoints.
func printed(lines *bufio.Scanner, want instances) error {
	var found instances
	for lines.Scan() {
		found = nil
		if err := json.Unmarshal(lines.Bytes(), &found); err != nil || reflect.DeepEqual(found, want) {
			return err
		}
	}
	return fmt.Errorf("it printed %v, expected %v", found, want)
}

func listed(ctx context.Context, manager endpoints.Manager, want instances) error {
	return members.Retry(harness.Patience, func() error {
		found, err := manager.List(ctx)
		if err == nil && !reflect.DeepEqual(instances(found), want) {
			err = fmt.Errorf("it lists %v, expected %v", found, want)
		}
		return err
	})
}

// called checks the health of an instance that the resolver finds.
func called(ctx context.Context, client *clientv3.Client) error {
	builder, err := resolver.NewBuilder(client)
	if err != nil {
		return err
	}
	conn, err := grpc.NewClient("etcd:///"+target, grpc.WithResolvers(builder), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{}, grpc.WaitForReady(true))
	return err
}

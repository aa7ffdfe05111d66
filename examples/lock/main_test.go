// Tests the lock against `stanchion demo-cluster --json`.
//
//	STANCHION=$PWD/../target/debug/stanchion go test ./lock
package main

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type fields = map[string]any

// startCluster returns the endpoints of a cluster that ends with the test, and a function that sends it a command.
func startCluster(t *testing.T) ([]string, func(command fields) fields) {
	cluster := exec.Command(cmp.Or(os.Getenv("STANCHION"), "stanchion"), "demo-cluster", "--json")
	cluster.Stderr = os.Stderr
	input, err := cluster.StdinPipe()
	check(t, err)
	output, err := cluster.StdoutPipe()
	check(t, err)
	check(t, cluster.Start())
	t.Cleanup(func() {
		check(t, input.Close())
		check(t, cluster.Wait())
	})
	answers := json.NewDecoder(output)
	var started struct{ Endpoints []string }
	check(t, answers.Decode(&started))
	return started.Endpoints, func(command fields) (answer fields) {
		check(t, json.NewEncoder(input).Encode(command))
		check(t, answers.Decode(&answer))
		if answer["error"] != nil {
			t.Fatal(answer["error"])
		}
		return answer
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestAHolderStopsWhenItsLeaseEnds(t *testing.T) {
	endpoints, send := startCluster(t)
	send(fields{"command": "kill", "member": send(fields{"command": "follower"})["member"]})
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	check(t, err)
	defer client.Close()
	file := filepath.Join(t.TempDir(), "counter.txt")
	stopped := make(chan error, 1)
	go func() { stopped <- count(client, file) }()
	for text := []byte{}; len(text) == 0; text, _ = os.ReadFile(file) {
		select {
		case err := <-stopped:
			t.Fatal(err)
		case <-time.After(10 * time.Millisecond):
		}
	}

	// Between two rounds, the lock has no key, but the session has its lease.
	leases, err := client.Leases(t.Context())
	check(t, err)
	send(fields{"command": "end-lease", "lease": leases.Leases[0].ID})
	if err := <-stopped; !strings.Contains(err.Error(), "lease not found") && !strings.Contains(err.Error(), "canceled") {
		t.Fatalf("the holder has stopped for another reason: %v", err)
	}
}

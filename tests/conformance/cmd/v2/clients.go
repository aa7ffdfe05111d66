package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	clientv2 "go.etcd.io/etcd/client/v2"

	"stanchion.invalid/conformance/internal/harness"
)

// compareClients runs foreign clients of the v2 API against Stanchion.
func compareClients(j *harness.Judge) error {
	member, err := harness.Start(harness.Ours, j.Temp("clients", "data"), "--enable-v2")
	if err != nil {
		return err
	}
	defer member.Kill()
	work := filepath.Join(harness.Root(), ".work")
	programs := []struct {
		name  string
		lines int
		args  []string
	}{
		{"python-etcd", 5, []string{work + "/python/bin/python", harness.Root() + "/clients/python/v2.py"}},
		{"node-etcd", 3, []string{"node", work + "/clients/node/v2.js"}},
	}
	for _, program := range programs {
		out, err := harness.Output(nil, program.args[0], append(program.args[1:], member.Address())...)
		lines := strings.Split(strings.TrimSpace(string(out)), "\n")
		if err == nil && len(lines) != program.lines {
			err = fmt.Errorf("%d lines, %d expected", len(lines), program.lines)
		}
		j.Check(err, "%s: %s", program.name, strings.Join(lines, "; "))
	}
	j.Check(goClient(member), "Go's client/v2")
	j.Check(etcdctl(j, member), "%d commands of etcdctl with ETCDCTL_API=2", len(commands))
	return nil
}

// goClient uses keys, a watcher and members with the official client.
func goClient(member *harness.Etcd) error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	client, err := clientv2.New(clientv2.Config{Endpoints: []string{member.Endpoint}})
	if err != nil {
		return err
	}
	if err := client.Sync(ctx); err != nil {
		return err
	}
	keys := clientv2.NewKeysAPI(client)
	first, err := keys.Create(ctx, "/go/a", "1")
	if err != nil {
		return err
	}
	watcher := keys.Watcher("/go", &clientv2.WatcherOptions{AfterIndex: first.Index, Recursive: true})
	long := strings.Repeat("x", 20_000)
	steps := []func() (*clientv2.Response, error){
		func() (*clientv2.Response, error) {
			return keys.Set(ctx, "/go/a", long, &clientv2.SetOptions{PrevValue: "1", TTL: time.Hour})
		},
		// The old value is part of the request line.
		func() (*clientv2.Response, error) {
			return keys.Set(ctx, "/go/a", "3", &clientv2.SetOptions{PrevValue: long})
		},
		func() (*clientv2.Response, error) { return keys.CreateInOrder(ctx, "/go/queue", "4", nil) },
		func() (*clientv2.Response, error) {
			return keys.Delete(ctx, "/go", &clientv2.DeleteOptions{Recursive: true})
		},
	}
	for _, step := range steps {
		written, err := step()
		if err != nil {
			return err
		}
		event, err := watcher.Next(ctx)
		if err != nil {
			return err
		}
		if event.Action != written.Action || event.Node.ModifiedIndex != written.Node.ModifiedIndex {
			return fmt.Errorf("wrote %+v, but saw %+v", written, event)
		}
	}
	if _, err := keys.Get(ctx, "/go", nil); !clientv2.IsKeyNotFound(err) {
		return fmt.Errorf("the directory exists: %v", err)
	}
	members := clientv2.NewMembersAPI(client)
	leader, err := members.Leader(ctx)
	if err == nil && leader.Name != "judge" {
		err = fmt.Errorf("leader: %+v", leader)
	}
	return err
}

// commands run on both servers. Their output must be equal.
var commands = []string{
	"set /c/a 1", "get /c/a", "mk /c/a 2", "mk /c/b 2", "update /c/a 3", "update /c/none 3",
	"set /c/a 4 --swap-with-value 3", "set /c/a 5 --swap-with-value 3", "mkdir /c/d", "mkdir /c/d", "setdir /c/e",
	"updatedir /c/e --ttl 1000", "ls /c", "ls -r -p --sort /c", "rmdir /c", "rmdir /c/d", "rm /c/e", "rm /c/b",
	"-o extended get /c/a", "-o json get /c/a", "rm /c --recursive", "get /c", "cluster-health", "member list",
	"role add r", "role grant r --path /x/* --readwrite", "role get r", "role list", "user list",
	"role revoke r --path /x/* --write", "role get r", "role remove r",
}

var changing = regexp.MustCompile(`\[\d+\]|Index[":]+ ?\d+|[0-9a-f]{14,16}|http://127\.0\.0\.1:\d+|Raft-Term: \d+`)

func etcdctl(j *harness.Judge, ours *harness.Etcd) error {
	theirs, err := harness.Start("3.4", j.Temp("etcdctl", "data"), "--enable-v2")
	if err != nil {
		return err
	}
	defer theirs.Kill()
	for _, command := range commands {
		var outputs [2]string
		for i, member := range []*harness.Etcd{theirs, ours} {
			args := append([]string{"--endpoints=" + member.Endpoint}, strings.Fields(command)...)
			cmd := exec.Command(harness.Tool("3.4", "etcdctl"), args...)
			cmd.Env = append(os.Environ(), "ETCDCTL_API=2")
			out, err := cmd.CombinedOutput()
			lines := strings.Split(changing.ReplaceAllString(string(out), "#"), "\n")
			// etcd lists nodes in random order.
			slices.Sort(lines)
			outputs[i] = strings.Join(lines, "\n") + fmt.Sprint(err)
		}
		if outputs[0] != outputs[1] {
			return fmt.Errorf("%s:\n  etcd %s\n  ours %s", command, outputs[0], outputs[1])
		}
	}
	return nil
}

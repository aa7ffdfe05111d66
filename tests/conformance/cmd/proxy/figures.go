package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// cheap checks that the cluster has no watch for each client of the proxy.
func cheap(cluster *members.Cluster) error {
	watches := 0
	for _, member := range cluster.Members() {
		count, err := metric(member.Client, "etcd_debugging_mvcc_watcher_total")
		if err != nil {
			return err
		}
		watches += count
	}
	if watches > watchesMax {
		return fmt.Errorf("the cluster has %d watches for the proxy, %d expected", watches, watchesMax)
	}
	return nil
}

// metric reads a value from the metrics of a member.
func metric(url, name string) (int, error) {
	answer, err := http.Get(url + "/metrics")
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if value, found := strings.CutPrefix(line, name+" "); found {
			return strconv.Atoi(strings.TrimSpace(value))
		}
	}
	return 0, fmt.Errorf("no metric %s", name)
}

const (
	connections = 100
	streams     = 100 // of each connection, with one watcher each
	puts        = 100
)

// figures measures the proxies of etcd and of Stanchion with 10,000 watchers of one key, in front of the same member.
func figures(j *harness.Judge) error {
	member, err := harness.Start("3.7", j.Temp("member", "data"))
	if err != nil {
		return err
	}
	defer member.Kill()
	for round := range harness.Share(3) {
		for _, release := range []string{harness.Ours, "3.7"} {
			dir := j.Temp(fmt.Sprintf("%s-%d", release, round))
			proxy, err := harness.StartProxy(release, "grpc-proxy", dir, member.Endpoint)
			if err != nil {
				return err
			}
			said, err := measure(proxy, member)
			proxy.Kill()
			j.Check(err, "%s: %s", release, said)
		}
	}
	return nil
}

func measure(proxy, member *harness.Etcd) (string, error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var received atomic.Int64
	var clients []*clientv3.Client
	defer func() {
		for _, client := range clients {
			client.Close()
		}
	}()
	connections := harness.Share(connections)
	count := connections * streams
	before, err := memory(proxy.PID())
	if err != nil {
		return "", err
	}
	var opening sync.WaitGroup
	failures := make(chan error, connections)
	for range connections {
		client, err := members.Connect(proxy.Endpoint)
		if err != nil {
			return "", err
		}
		clients = append(clients, client)
		opening.Go(func() {
			for i := range streams {
				// The Go client uses a separate stream for each set of metadata.
				own := metadata.AppendToOutgoingContext(ctx, "stream", strconv.Itoa(i))
				responses := client.Watch(own, "figures", clientv3.WithCreatedNotify())
				if created, ok := <-responses; !ok || created.Err() != nil {
					failures <- errors.Join(errors.New("no watch"), created.Err())
					return
				}
				go func() {
					for response := range responses {
						received.Add(int64(len(response.Events)))
					}
				}()
			}
		})
	}
	opening.Wait()
	close(failures)
	if err := <-failures; err != nil {
		return "", err
	}
	after, err := memory(proxy.PID())
	if err != nil {
		return "", err
	}

	writer, err := member.Client()
	if err != nil {
		return "", err
	}
	defer writer.Close()
	began, err := cpu(proxy.PID())
	if err != nil {
		return "", err
	}
	for i := range puts {
		if _, err := writer.Put(ctx, "figures", strings.Repeat("v", 256)); err != nil {
			return "", err
		}
		all := int64((i + 1) * count)
		if err := members.Retry(harness.Patience, func() error {
			if got := received.Load(); got < all {
				return fmt.Errorf("%d of %d events", got, all)
			}
			return nil
		}); err != nil {
			return "", err
		}
	}
	used, err := cpu(proxy.PID())
	if err != nil {
		return "", err
	}
	loaded, err := memory(proxy.PID())
	rate := float64(count*puts) / (used - began).Seconds()
	return fmt.Sprintf("%.0f events per CPU second, %.1f KiB per watcher, %.1f KiB after the events",
		rate, float64(after-before)/float64(count)/1024, float64(loaded-before)/float64(count)/1024), err
}

// memory returns the resident memory of a process in bytes.
func memory(pid int) (int, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0, err
	}
	pages, err := strconv.Atoi(strings.Fields(string(text))[1])
	return pages * os.Getpagesize(), err
}

// cpu returns the CPU time of a process.
func cpu(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	// The second field is the name of the program, in parentheses.
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	user, err := strconv.Atoi(fields[11])
	system, second := strconv.Atoi(fields[12])
	const tick = 10 * time.Millisecond
	return time.Duration(user+system) * tick, errors.Join(err, second)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	watchers = 1000
	writers  = 10
	prefix   = "watched/"
	last     = prefix + "last"
	// pause between two writes of a client, so that the watchers keep up on a busy machine
	pause = 20 * time.Millisecond
	// watchesMax is the number of watches that the cluster may have at the end: the shared one, and the one that tells the
	// proxy whether there is a leader. The lost connection of a killed member may leave one of each for a moment.
	watchesMax = 2
)

// watchThroughFailures lets clients watch the same keys through one proxy while members are killed. Each client must receive
// every event once and in order.
func watchThroughFailures(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	cluster, err := members.NewCluster(dir, harness.Ours, harness.Ours, harness.Ours)
	if err != nil {
		return "", err
	}
	defer cluster.End()
	proxy, err := harness.StartProxy(harness.Ours, "grpc-proxy", dir+"/proxy", cluster.Endpoints()...)
	if err != nil {
		return "", err
	}
	defer proxy.Kill()

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	count := max(100, harness.Share(watchers))
	results := make(chan result, count)
	for i := range count {
		// Every tenth client begins with the oldest event.
		if err := watch(ctx, proxy.Endpoint, i%10 == 0, results); err != nil {
			return "", fmt.Errorf("watcher %d: %w", i, err)
		}
	}

	var writing sync.WaitGroup
	stop := make(chan struct{})
	for range writers {
		writing.Go(func() { write(ctx, proxy.Endpoint, stop) })
	}
	kills, err := kill(cluster, time.Duration(harness.Share(60))*time.Second)
	close(stop)
	writing.Wait()
	if err != nil {
		return "", err
	}
	end := func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Put(ctx, last, "")
		return err
	}
	if err := cluster.Members()[0].Calmly(end); err != nil {
		return "", err
	}
	expected := make(chan result, 1)
	if err := watch(ctx, cluster.Members()[0].Client, true, expected); err != nil {
		return "", err
	}
	all := <-expected
	if all.err != nil {
		return "", all.err
	}
	deadline := time.After(harness.Patience)
	for i := range count {
		select {
		case got := <-results:
			if err := got.check(all.revisions); err != nil {
				return "", err
			}
		case <-deadline:
			return "", fmt.Errorf("%d of %d watchers have not received the last event", count-i, count)
		}
	}
	said := fmt.Sprintf("%d clients received %d events each, %d kills", count, len(all.revisions), kills)
	return said, members.Retry(harness.Patience, func() error { return cheap(cluster) })
}

// pastWithoutProgress watches the past of a quiet range, in front of a release whose progress reports are unusable.
func pastWithoutProgress(dir string) error {
	member, err := harness.Start("3.4", dir+"/data")
	if err != nil {
		return err
	}
	defer member.Kill()
	client, err := member.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	for _, key := range []string{prefix, last, "other"} {
		if _, err := client.Put(ctx, key, ""); err != nil {
			return err
		}
	}
	proxy, err := harness.StartProxy(harness.Ours, "grpc-proxy", dir+"/proxy", member.Endpoint)
	if err != nil {
		return err
	}
	defer proxy.Kill()
	// The second watcher meets the shared watch of the first one.
	results := make(chan result, 2)
	if err := errors.Join(watch(ctx, proxy.Endpoint, true, results), watch(ctx, proxy.Endpoint, true, results)); err != nil {
		return err
	}
	return errors.Join((<-results).check([]int64{2, 3}), (<-results).check([]int64{2, 3}))
}

// result has the revisions of the events that a client has received.
type result struct {
	// begin is the first revision that the client must receive.
	begin     int64
	revisions []int64
	err       error
}

func (r result) check(all []int64) error {
	if r.err != nil {
		return r.err
	}
	first, _ := slices.BinarySearch(all, r.begin)
	if expected := all[first:]; !slices.Equal(r.revisions, expected) {
		at := 0
		for at < min(len(expected), len(r.revisions)) && expected[at] == r.revisions[at] {
			at++
		}
		return fmt.Errorf("a client received %d events from revision %d on, %d expected; event %d differs",
			len(r.revisions), r.begin, len(expected), at)
	}
	return nil
}

// watch starts a client that watches until the last event, and waits until its watch exists.
func watch(ctx context.Context, endpoint string, fromBeginning bool, results chan<- result) error {
	client, err := members.Connect(endpoint)
	if err != nil {
		return err
	}
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithCreatedNotify()}
	if fromBeginning {
		options = append(options, clientv3.WithRev(1))
	}
	responses := client.Watch(ctx, prefix, options...)
	created, ok := <-responses
	if !ok || created.Err() != nil {
		return errors.Join(errors.New("no watch"), created.Err(), client.Close())
	}
	got := result{begin: created.Header.Revision + 1}
	if fromBeginning {
		got.begin = 1
	}
	go func() {
		defer client.Close()
		for response := range responses {
			if got.err = response.Err(); got.err != nil {
				break
			}
			for _, event := range response.Events {
				got.revisions = append(got.revisions, event.Kv.ModRevision)
				if string(event.Kv.Key) == last {
					results <- got
					return
				}
			}
		}
		got.err = errors.Join(errors.New("a watch has ended"), got.err)
		results <- got
	}()
	return nil
}

// write changes keys through the proxy until stop is closed. Failed writes need not be repeated.
func write(ctx context.Context, endpoint string, stop <-chan struct{}) {
	client, err := members.Connect(endpoint)
	if err != nil {
		return
	}
	defer client.Close()
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-time.After(pause):
		}
		limited, cancel := context.WithTimeout(ctx, time.Second)
		_, _ = client.Put(limited, fmt.Sprintf("%s%d", prefix, i%10), fmt.Sprint(i))
		cancel()
	}
}

// kill kills and restarts one member after the other, the leader half of the time. It returns the number of kills.
func kill(cluster *members.Cluster, trouble time.Duration) (int, error) {
	rng := rand.New(rand.NewPCG(harness.Seed(), 0))
	kills := 0
	for end := time.Now().Add(trouble); kills == 0 || time.Now().Before(end); kills++ {
		victim, err := cluster.Leader()
		if err != nil {
			return kills, err
		}
		if rng.IntN(2) == 0 {
			victim = cluster.Members()[rng.IntN(3)]
		}
		victim.Kill()
		time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
		if err := victim.Restart(cluster.Initial()); err != nil {
			return kills, err
		}
		time.Sleep(time.Second)
	}
	_, err := cluster.Leader()
	return kills, err
}

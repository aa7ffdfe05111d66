package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
)

const (
	pageKeys = 500
	// pause is the time between two requests of one kind.
	pause = 20 * time.Millisecond
)

// kinds are the quiet client's operations. The time of a watch runs from a put's start to its event.
var kinds = []string{"put", "get", "page", "watch"}

type latencies map[string][]time.Duration

func (l latencies) p99(kind string) time.Duration {
	if len(l[kind]) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(l[kind]))[len(l[kind])*99/100]
}

// quiet is a client with little load, a watch and a lease of 5 s.
type quiet struct {
	client *clientv3.Client
	lease  clientv3.LeaseID
	events clientv3.WatchChan
}

func newQuiet(config clientv3.Config) (*quiet, error) {
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	ctx := client.Ctx()
	if err := fill(ctx, client, "/quiet/pages/", 2*pageKeys); err != nil {
		return nil, err
	}
	lease, err := client.Grant(ctx, 5)
	if err != nil {
		return nil, err
	}
	renewals, err := client.KeepAlive(ctx, lease.ID)
	if err != nil {
		return nil, err
	}
	go func() {
		for range renewals {
		}
	}()
	events := client.Watch(ctx, "/quiet/small/watched", clientv3.WithCreatedNotify())
	created := <-events
	return &quiet{client, lease.ID, events}, created.Err()
}

// measure runs all kinds of operations side by side. Each ends at its first error.
func (q *quiet) measure(duration time.Duration) (latencies, error) {
	ctx, cancel := context.WithTimeout(q.client.Ctx(), duration+harness.Patience)
	defer cancel()
	times, failures := make([][]time.Duration, len(kinds)), make([]error, len(kinds))
	var running sync.WaitGroup
	for i, kind := range kinds {
		running.Go(func() {
			for end := time.Now().Add(duration); time.Now().Before(end) && failures[i] == nil; time.Sleep(pause) {
				began := time.Now()
				if err := q.do(ctx, kind); err != nil {
					failures[i] = fmt.Errorf("%s: %w", kind, err)
				}
				times[i] = append(times[i], time.Since(began))
			}
		})
	}
	running.Wait()
	found := latencies{}
	for i, kind := range kinds {
		found[kind] = times[i]
	}
	return found, errors.Join(failures...)
}

func (q *quiet) do(ctx context.Context, kind string) error {
	switch kind {
	case "put":
		_, err := q.client.Put(ctx, "/quiet/small/key", "value", clientv3.WithLease(q.lease))
		return err
	case "get":
		_, err := q.client.Get(ctx, "/quiet/small/key")
		return err
	case "page":
		page, err := q.client.Get(ctx, "/quiet/pages/", clientv3.WithPrefix(), clientv3.WithLimit(pageKeys))
		if err == nil && len(page.Kvs) != pageKeys {
			err = fmt.Errorf("%d keys", len(page.Kvs))
		}
		return err
	}
	put, err := q.client.Put(ctx, "/quiet/small/watched", "value")
	if err != nil {
		return err
	}
	select {
	case got := <-q.events:
		if len(got.Events) != 1 || got.Events[0].Kv.ModRevision != put.Header.Revision {
			return fmt.Errorf("%v (%v) instead of revision %d", got.Events, got.Err(), put.Header.Revision)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (q *quiet) checkLease() error {
	ctx, cancel := context.WithTimeout(q.client.Ctx(), harness.Patience)
	defer cancel()
	left, err := q.client.TimeToLive(ctx, q.lease)
	if err == nil && left.TTL < 0 {
		err = errors.New("the lease has expired")
	}
	return err
}

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	watchers, watchersPerClient = 1000, 100
	writers                     = 100
	// Time in which a cluster recovers between two rounds.
	rest = time.Second
)

// stopped measures SIGTERM to each member in turn, under load. A round's result is the longest time in which no client
// got an acknowledgement.
func stopped(j *harness.Judge, release string, rounds int) (times, error) {
	c, err := cluster(j, release, 3)
	if c != nil {
		defer c.End()
	}
	if err != nil {
		return times{}, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	for range watchers / watchersPerClient {
		if err := watch(ctx, c, &clients); err != nil {
			return times{}, err
		}
	}
	load := &load{own: make([][]time.Time, writers), failed: map[string]int{}}
	for i := range writers {
		client, err := members.Connect(c.Endpoints()...)
		if err != nil {
			return times{}, err
		}
		clients.Add(1)
		go func() {
			defer clients.Done()
			defer client.Close()
			load.write(ctx, client, i)
		}()
	}
	var all times
	var single, exits []time.Duration
	for i := range rounds {
		time.Sleep(rest)
		load.begin()
		time.Sleep(before)
		victim, began := c.Members()[i%3], time.Now()
		if err := victim.Stop(); err != nil {
			return all, err
		}
		exits = append(exits, time.Since(began))
		time.Sleep(rest)
		together, each := load.pauses()
		all.rounds, single = append(all.rounds, together), append(single, each...)
		if err := victim.Start(c.Initial(), "new"); err != nil {
			return all, err
		}
		if err := victim.AwaitReady(); err != nil {
			return all, err
		}
	}
	all.more = fmt.Sprintf("; single writers %s ms; end of the process %s ms; failed writes: %v",
		percentiles(single), percentiles(exits), load.failed)
	return all, nil
}

// watch starts the watches of one client.
func watch(ctx context.Context, c *members.Cluster, clients *sync.WaitGroup) error {
	client, err := members.Connect(c.Endpoints()...)
	if err != nil {
		return err
	}
	var all sync.WaitGroup
	for i := range watchersPerClient {
		// Writes create few events, because these would delay the clients themselves.
		changes := client.Watch(ctx, fmt.Sprintf("stop/%d", i), clientv3.WithCreatedNotify())
		<-changes
		all.Add(1)
		go func() {
			defer all.Done()
			for range changes {
			}
		}()
	}
	clients.Add(1)
	go func() {
		defer clients.Done()
		all.Wait()
		client.Close()
	}()
	return nil
}

// load contains the times of acknowledgements since the last begin.
type load struct {
	mu  sync.Mutex
	own [][]time.Time
	// failed counts failed writes by error.
	failed map[string]int
}

func (l *load) write(ctx context.Context, client *clientv3.Client, writer int) {
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, patience)
		_, err := client.Put(call, fmt.Sprintf("stop/%d", writer), "x")
		cancel()
		l.mu.Lock()
		if err == nil {
			l.own[writer] = append(l.own[writer], time.Now())
		} else if ctx.Err() == nil {
			l.failed[err.Error()]++
		}
		l.mu.Unlock()
		time.Sleep(5 * time.Millisecond)
	}
}

func (l *load) begin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.own {
		l.own[i] = nil
	}
}

// pauses returns the longest pause of all writers together, and that of each writer.
func (l *load) pauses() (together time.Duration, each []time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []time.Time
	for _, own := range l.own {
		all = append(all, own...)
		each = append(each, longest(own))
	}
	return longest(all), each
}

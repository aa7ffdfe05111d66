package main

import (
	"context"
	"fmt"
	"os/exec"
	"sort"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	// Interval between two writes. They are independent, so that a lost one does not delay the next.
	every = 2 * time.Millisecond
	// Time limit of a write.
	patience = 5 * time.Second
	// Observed time before and after the end of the leader.
	before, after = 300 * time.Millisecond, 4 * time.Second
)

// killed measures the loss of the leader's process, while a number of other processes use the processors. The cluster has
// `size` members of the measured release.
func killed(busy, size int, others ...string) func(*harness.Judge, string, int) (times, error) {
	return func(j *harness.Judge, release string, rounds int) (times, error) {
		for range busy {
			process := exec.Command("sh", "-c", "while :; do :; done")
			process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
			if err := process.Start(); err != nil {
				return times{}, err
			}
			defer func() {
				_ = process.Process.Kill()
				_ = process.Wait()
			}()
		}
		return leaderLost(j, release, rounds, func(m *members.Member) { m.Kill() }, size, others...)
	}
}

// silenced measures a leader that no longer sends anything, as after a loss of power or of the network. Its kernel still
// accepts connections.
func silenced(j *harness.Judge, release string, rounds int) (times, error) {
	return leaderLost(j, release, rounds, func(m *members.Member) { _ = m.Signal(syscall.SIGSTOP) }, 3)
}

func leaderLost(
	j *harness.Judge, release string, rounds int, end func(*members.Member), size int, others ...string,
) (times, error) {
	c, err := cluster(j, release, size, others...)
	if c != nil {
		defer c.End()
	}
	if err != nil {
		return times{}, err
	}
	var all times
	for range rounds {
		pause, err := round(c, end)
		if err != nil {
			return all, err
		}
		all.rounds = append(all.rounds, pause)
	}
	return all, nil
}

// round ends the leader during a series of writes at another member, and starts it again. It returns the
// longest time without an acknowledged write.
func round(c *members.Cluster, end func(*members.Member)) (time.Duration, error) {
	leader, err := c.Leader()
	if err != nil {
		return 0, err
	}
	// A member that has just returned is a bad successor.
	time.Sleep(500 * time.Millisecond)
	all := c.Members()
	writer := all[0]
	if writer == leader {
		writer = all[1]
	}
	client, err := writer.Connect()
	if err != nil {
		return 0, err
	}
	defer client.Close()
	if _, err := client.Put(context.Background(), "failover", ""); err != nil {
		return 0, err
	}
	acknowledged := stream(client, func() {
		time.Sleep(before)
		end(leader)
	})
	leader.Kill()
	if err := leader.Start(c.Initial(), "new"); err != nil {
		return 0, err
	}
	if err := leader.AwaitReady(); err != nil {
		return 0, err
	}
	if len(acknowledged) < 2 {
		return 0, fmt.Errorf("%d writes were acknowledged", len(acknowledged))
	}
	return longest(acknowledged), nil
}

// longest returns the longest time between two of these moments.
func longest(moments []time.Time) time.Duration {
	sort.Slice(moments, func(a, b int) bool { return moments[a].Before(moments[b]) })
	var pause time.Duration
	for i := 1; i < len(moments); i++ {
		pause = max(pause, moments[i].Sub(moments[i-1]))
	}
	return pause
}

// stream writes continuously and returns the times of acknowledgements.
func stream(client *clientv3.Client, fate func()) []time.Time {
	var mu sync.Mutex
	var times []time.Time
	// Set when a write that began after the leader's end is acknowledged.
	var resumed atomic.Bool
	var writes sync.WaitGroup
	ended := make(chan struct{})
	go func() {
		fate()
		close(ended)
	}()
	deadline := time.Now().Add(before + after)
	for time.Now().Before(deadline) {
		writes.Add(1)
		go func() {
			defer writes.Done()
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			isAfter := false
			select {
			case <-ended:
				isAfter = true
			default:
			}
			if _, err := client.Put(ctx, "failover", "x"); err == nil {
				if isAfter {
					resumed.Store(true)
				}
				mu.Lock()
				times = append(times, time.Now())
				mu.Unlock()
			}
		}()
		time.Sleep(every)
		// Half a second after the new leader's first write, the measurement is complete.
		if resumed.Load() && time.Until(deadline) > 500*time.Millisecond {
			deadline = time.Now().Add(500 * time.Millisecond)
		}
	}
	writes.Wait()
	return times
}

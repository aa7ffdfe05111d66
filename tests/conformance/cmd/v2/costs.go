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
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// many is the number of waiting requests, and of keys with a TTL.
const many = 10_000

// costRounds is the number of fresh pairs of servers per load.
const costRounds = 5

// cost is what a load adds to the use of a server.
type cost struct {
	processor time.Duration
	// memory is the growth of the largest memory in bytes.
	memory int64
}

func (c cost) String() string {
	return fmt.Sprintf("%.2f s of processor time, %d MiB", c.processor.Seconds(), c.memory>>20)
}

// costs requires that waiting requests and TTLs cost at most what they cost in etcd.
func costs(j *harness.Judge) error {
	loads := []struct {
		name string
		run  func(*server) error
	}{{"waiting requests", waitOften}, {"keys that expire", expireOften}}
	for _, load := range loads {
		var sums [2]cost
		for round := range costRounds {
			name := fmt.Sprintf("costs-%s-%d", load.name[:4], round)
			if err := costRound(j, name, load.run, &sums); err != nil {
				return fmt.Errorf("%s: %w", load.name, err)
			}
		}
		etcd, ours := sums[0].mean(), sums[1].mean()
		var err error
		if ours.processor > etcd.processor || ours.memory > etcd.memory {
			err = errors.New("more than in etcd")
		}
		j.Check(err, "%d %s: %s; etcd: %s; means of %d rounds", many, load.name, ours, etcd, costRounds)
	}
	return nil
}

// costRound starts a pair of servers and adds the cost of a load for each.
// Both servers run at the same time, so that other processes disturb them equally. Only waiting requests take turns.
func costRound(j *harness.Judge, name string, load func(*server) error, sums *[2]cost) error {
	pair, err := startPair(j, name)
	if err != nil {
		return err
	}
	defer pair.kill()
	var running sync.WaitGroup
	var errs [2]error
	for i, server := range pair.servers {
		running.Go(func() {
			if err := sums[i].add(server, load); err != nil {
				errs[i] = fmt.Errorf("etcd %s: %w", server.etcd.Release, err)
			}
		})
	}
	running.Wait()
	return errors.Join(errs[:]...)
}

// add adds what a load costs a server.
func (c *cost) add(s *server, load func(*server) error) error {
	before, err := usage(s.etcd.PID())
	if err != nil {
		return err
	}
	if err := load(s); err != nil {
		return err
	}
	after, err := usage(s.etcd.PID())
	c.processor += after.processor - before.processor
	c.memory += after.memory - before.memory
	return err
}

func (c cost) mean() cost {
	return cost{c.processor / costRounds, c.memory / costRounds}
}

// usage reads the processor time of a process and its largest memory.
func usage(pid int) (cost, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return cost{}, err
	}
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	user, _ := strconv.ParseInt(fields[11], 10, 64)
	system, _ := strconv.ParseInt(fields[12], 10, 64)
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return cost{}, err
	}
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	kib, _ := strconv.ParseInt(strings.Fields(peak)[0], 10, 64)
	return cost{time.Duration(user+system) * 10 * time.Millisecond, kib << 10}, nil
}

// inParallel calls a function with the numbers below many.
func inParallel(call func(int) error) error {
	var running sync.WaitGroup
	errs := make([]error, 50)
	for lane := range errs {
		running.Go(func() {
			for i := lane; i < many && errs[lane] == nil; i += len(errs) {
				errs[lane] = call(i)
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// waitTurn lets one server at a time have waiting requests, because both together exceed usual limits of open files.
var waitTurn sync.Mutex

// waitOften opens waiting requests, and ends all of them with one write.
func waitOften(s *server) error {
	waitTurn.Lock()
	defer waitTurn.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	waiting := make([]*http.Response, many)
	err := inParallel(func(i int) (err error) {
		waiting[i], err = s.send(ctx, request{method: "GET", path: "/v2/keys/w", query: "wait=true&recursive=true"})
		return err
	})
	if err != nil {
		return err
	}
	if err := s.put(ctx, "/w/a", "value=1"); err != nil {
		return err
	}
	return inParallel(func(i int) error {
		defer waiting[i].Body.Close()
		event, err := io.ReadAll(waiting[i].Body)
		if err == nil && len(event) == 0 {
			err = errors.New("no event")
		}
		return err
	})
}

// expireOften writes keys with a TTL, and waits until the last one has expired.
func expireOften(s *server) error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	if err := inParallel(func(i int) error { return s.put(ctx, fmt.Sprintf("/t/%d", i), "value=1&ttl=20") }); err != nil {
		return err
	}
	for {
		response, err := s.send(ctx, request{method: "GET", path: "/v2/keys/t"})
		if err != nil {
			return err
		}
		nodes, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || !strings.Contains(string(nodes), `"nodes"`) {
			return err
		}
		time.Sleep(2 * time.Second)
	}
}

func (s *server) put(ctx context.Context, path, body string) error {
	response, err := s.send(ctx, form("PUT", path, body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return err
	}
	if response.StatusCode != http.StatusCreated {
		return fmt.Errorf("%s: %s", path, response.Status)
	}
	return nil
}

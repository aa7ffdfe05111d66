// Package streams runs a seeded load with concurrent watch streams on a cluster of three members, directly and through HAProxy.
//
// The responses of two runs differ, because the writes are concurrent. The package therefore checks properties that etcd has at any
// speed of the machine. The run on etcd tests that it has them.
package streams

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// Result is the outcome of one phase of the load.
type Result struct {
	Phase              string
	Streams, Responses int
	Took               time.Duration
	// Err has the first violation of each property, and the reason for an early end.
	Err error
}

// Run plays all phases on a new cluster of a release. It stops after a phase that does not reach its end.
func Run(dir, release string, seed uint64) []Result {
	cluster, err := startCluster(dir, release)
	if err != nil {
		return []Result{{Phase: "start", Err: err}}
	}
	defer cluster.stop()
	var results []Result
	for number, phase := range phases {
		began := time.Now()
		l := &load{cluster: cluster, random: rand.New(rand.NewPCG(seed, uint64(number))), prefix: phase.name + "/"}
		err := l.play(phase.play)
		result := Result{Phase: phase.name, Streams: len(l.records), Took: time.Since(began), Err: err}
		for _, record := range l.records {
			result.Responses += len(record.responses)
		}
		if err != nil {
			return append(results, result)
		}
		result.Err = check(l.records, l.history.events())
		results = append(results, result)
	}
	return results
}

// load is the state of one phase.
type load struct {
	cluster *cluster
	// random belongs to the goroutine of the phase, so that each release gets the same load.
	random *rand.Rand
	// prefix begins each watched key.
	prefix string
	// base is the revision before the first write.
	base    int64
	drawn   int
	history history
	clients []*client
	change  leaderChange
	// pause is locked while the clients that pause do not read.
	pause sync.RWMutex

	ctx   context.Context
	abort context.CancelCauseFunc
	tasks sync.WaitGroup

	lock    sync.Mutex
	records []*record
}

// play runs a phase, and ends its clients when they have reached its last write.
func (l *load) play(phase func(*load) error) (err error) {
	limited, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	l.ctx, l.abort = context.WithCancelCause(limited)
	defer l.tasks.Wait()
	defer l.abort(nil)
	if l.base, err = l.cluster.settle(l.ctx); err != nil {
		return err
	}
	if err = phase(l); err == nil {
		err = l.finish()
	}
	if cause := context.Cause(l.ctx); cause != nil && !errors.Is(err, cause) {
		return errors.Join(cause, err)
	}
	return err
}

func (l *load) finish() error {
	last, err := l.cluster.settle(l.ctx)
	if err != nil {
		return err
	}
	// etcd reports no progress while a watcher of the stream starts in the future. So the revision must keep rising.
	l.tasks.Go(func() {
		for sleep(l.ctx, progressPeriod) {
			if err := l.cluster.advance(l.ctx); err != nil {
				l.abort(err)
			}
		}
	})
	return l.awaitRevision(last)
}

func (l *load) awaitRevision(revision int64) error {
	return l.await(fmt.Sprint("revision ", revision), func(c *client) bool { return c.reached.Load() >= revision })
}

// await waits until each client has something.
func (l *load) await(what string, has func(*client) bool) error {
	for _, c := range l.clients {
		for !has(c) {
			if !sleep(l.ctx, 5*time.Millisecond) {
				return fmt.Errorf("%w, while %s waits for %s", context.Cause(l.ctx), c.name, what)
			}
		}
	}
	return nil
}

func (l *load) keep(r *record) {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.records = append(l.records, r)
}

// sleep returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return true
	}
}

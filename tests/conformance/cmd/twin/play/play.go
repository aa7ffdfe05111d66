// Package play plays a day on one twin with real processes, and records what happens.
//
// Each play is a process in namespaces of its own (see Run). Its members, mounts and ports end with it.
package play

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/registers"
)

const (
	// timeout is the default time limit of etcdctl, which most calls of clients have too.
	timeout = 5 * time.Second
	// patience is the time limit for a state that a sound cluster reaches within a few seconds.
	patience = 25 * time.Second
	// forever is the end of a fault that nothing repairs.
	forever = 24 * time.Hour
)

// play is one day on one twin.
type play struct {
	day day.Day
	// release is the program of all members that the day does not give to etcd.
	release string
	dir     string
	*cluster

	// began is the beginning of the day. `dawn` is closed at that time, and `working` ends with the day.
	began   atomic.Pointer[time.Time]
	dawn    chan struct{}
	working context.Context
	// overtime ends later, so that the long calls of slow and paused clients can exceed twice etcd's time.
	overtime context.Context
	// founders has the names of the first members by their hexadecimal ids, and by these names.
	founders map[string]string
	// tasks are the clients, the events and the inspections.
	tasks sync.WaitGroup

	// lines counts all lines. clientLines are those that the operator does not use.
	lines       int
	clientLines []*line
	watchers    []*watcher
	registers   *registers.Recorder
	ledger      *ledger
	confirmed   confirmations
	// longLease outlasts the play without a renewal.
	longLease  clientv3.LeaseID
	hasCatalog bool
	// firstRevision and noonRevision are revisions that were acknowledged at the beginning and in the middle of the day.
	firstRevision, noonRevision int64

	mu     sync.Mutex
	record record.Record
}

// run plays the day. Only Stanchion's twin is inspected, treated and audited.
func run(d day.Day, release, dir string) record.Record {
	working, dusk := context.WithCancel(context.Background())
	p := &play{day: d, release: release, dir: dir, dawn: make(chan struct{}), working: working, registers: registers.NewRecorder()}
	p.ledger, p.record.FoundAt, p.record.Repaired = newLedger(), map[string]time.Duration{}, map[string]time.Duration{}
	overtime, night := context.WithCancel(context.Background())
	p.overtime = overtime
	p.confirmed = confirmations{until: map[int64]time.Time{}, breach: func(err error) {
		// A leader that runs etcd confirms renewals after it has been replaced.
		if d.Etcd == "" {
			p.breach(record.LeasesLast, "", err)
		}
	}}
	p.found()
	p.noteFounders()
	p.startWitness()
	for _, c := range d.Clients {
		workloads[c.Kind](p.newClient(string(c.Kind), c.At, c.Pace))
	}
	for _, e := range d.Events {
		p.schedule(e)
	}
	if release == harness.Ours {
		// Inspections overlap. One that waits for a broken member would otherwise delay the next one until the fault has ended.
		for moment := 8 * time.Second; moment < day.Length; moment += 2 * time.Second {
			p.at(moment, func() { p.inspect(false) })
		}
	}
	morning := p.mark()
	p.firstRevision = morning.revision
	p.at(noon, func() { p.noonRevision = p.ledger.revision() })

	p.lead(p.machine(day.FirstLeader))
	p.setDelays(d.RoundTrip, d.Sync)
	p.began.Store(new(time.Now()))
	close(p.dawn)
	go p.noteStalls()
	p.sleepUntil(day.Length)
	dusk()
	time.AfterFunc(patience, night)
	p.tasks.Wait()
	// With slow syncs, etcd needs minutes for the leases that expire now.
	p.setDelays(0, 0)

	together(len(p.machines), func(i int) {
		m := p.machines[i]
		recovery := record.Call{Client: record.Operator, Name: record.Recovery, At: m.Name}
		_ = p.measure(context.Background(), recovery, patience, func(ctx context.Context) error { return awaitServing(ctx, m) })
	})
	if release == harness.Ours {
		p.treat()
		p.audit(morning)
		p.noteReactions()
	}
	// The lock is kept, because members and watchers go on until the process ends.
	p.mu.Lock()
	return p.record
}

// now returns the time of the day, which is 0 during the preparations.
func (p *play) now() time.Duration {
	if began := p.began.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

func (p *play) sleepUntil(moment time.Duration) {
	<-p.dawn
	time.Sleep(moment - p.now())
}

// at starts a task at a time of the day.
func (p *play) at(moment time.Duration, task func()) {
	p.tasks.Go(func() {
		p.sleepUntil(moment)
		task()
	})
}

// every repeats a task until the end of the day. A late task delays the next one.
func (p *play) every(period time.Duration, task func()) { p.everyFrom(0, period, task) }

func (p *play) everyFrom(first, period time.Duration, task func()) {
	p.at(first, func() {
		for ticks := time.Tick(period); p.working.Err() == nil; {
			task()
			select {
			case <-ticks:
			case <-p.working.Done():
			}
		}
	})
}

// noteStalls records each short sleep that ends much too late.
func (p *play) noteStalls() {
	const nap = 50 * time.Millisecond
	for {
		due := p.now() + nap
		time.Sleep(nap)
		if late := (record.Span{From: due, To: p.now()}); late.Length() > nap {
			p.note(func(r *record.Record) { r.Stalls = append(r.Stalls, late) })
		}
	}
}

// note changes the record.
func (p *play) note(change func(*record.Record)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.record)
}

func (p *play) breach(promise record.Promise, member string, err error) {
	if err != nil {
		p.blame(member, []record.Breach{{Promise: promise, Detail: err.Error()}})
	}
}

// blame records the breaches in an answer of a member.
func (p *play) blame(member string, breaches []record.Breach) {
	for _, b := range breaches {
		b.Member, b.Time = member, p.now()
		p.note(func(r *record.Record) { r.Breaches = append(r.Breaches, b) })
	}
}

// refusalKey finds the last refusal of a call in its context. The Go client repeats such a call, and then reports only its result.
type refusalKey struct{}

// measure makes a call with a time limit, and records its outcome.
func (p *play) measure(parent context.Context, c record.Call, limit time.Duration, call func(context.Context) error) error {
	c.From = p.now()
	ctx, cancel := context.WithTimeout(parent, limit)
	defer cancel()
	var refusal atomic.Pointer[error]
	err := call(context.WithValue(ctx, refusalKey{}, &refusal))
	c.To = p.now()
	switch {
	case err == nil:
		c.Outcome = record.Succeeded
	case parent.Err() != nil:
		c.Outcome = record.Unfinished
	case c.Length() >= timeout || errors.Is(err, context.DeadlineExceeded):
		c.Outcome, c.Err = record.TimedOut, err.Error()
	default:
		c.Outcome, c.Err = record.Refused, err.Error()
	}
	if last := refusal.Load(); last != nil && c.Outcome != record.Refused {
		c.Err = fmt.Sprint(cmp.Or(c.Err, string(c.Outcome)), ", after: ", *last)
	}
	p.note(func(r *record.Record) { r.Calls = append(r.Calls, c) })
	return err
}

// insist repeats a call until it succeeds or the context ends. Each attempt has the usual timeout.
func insist(ctx context.Context, call func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := call(attempt)
		cancel()
		if err == nil || !pause(ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// within is insist with a time limit.
func within(limit time.Duration, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return insist(ctx, call)
}

// prepare makes a call before the day begins.
func prepare(what string, call func(context.Context) error) { must(what, within(2*patience, call)) }

// pause returns false if the context has ended first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// together runs `count` tasks at the same time, and waits for them.
func together(count int, task func(i int)) {
	var all sync.WaitGroup
	for i := range count {
		all.Go(func() { task(i) })
	}
	all.Wait()
}

// must ends the play after an error that leaves nothing to judge.
func must(what string, err error) {
	if err != nil {
		log.Fatalf("%s: %v", what, err)
	}
}

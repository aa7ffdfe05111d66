package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// failures causes failures of single members.
type failures struct {
	cluster *members.Cluster
	relays  *relays
	rng     *rand.Rand
}

// kinds are the failures in the order of the report.
var kinds = []struct {
	name string
	fail func(*failures, *members.Member) error
}{
	{"kills", (*failures).kill},
	{"pauses", (*failures).pause},
	{"partitions from members", func(f *failures, m *members.Member) error { return f.part(m, sides{members: true}) }},
	{"partitions from clients", func(f *failures, m *members.Member) error { return f.part(m, sides{clients: true}) }},
	{"partitions from all", func(f *failures, m *members.Member) error { return f.part(m, sides{members: true, clients: true}) }},
}

// run causes one failure at a time until the time is over. Each kind comes once before the first one comes again. It
// returns how often each kind came.
func (f *failures) run(trouble time.Duration) (string, error) {
	counts := make([]int, len(kinds))
	summary := func() string {
		var all []string
		for i, kind := range kinds {
			all = append(all, fmt.Sprintf("%d %s", counts[i], kind.name))
		}
		return strings.Join(all, ", ")
	}
	for end := time.Now().Add(trouble); ; {
		for _, i := range f.rng.Perm(len(kinds)) {
			if time.Now().After(end) {
				return summary(), nil
			}
			victim, err := f.victim()
			if err != nil {
				return summary(), err
			}
			if err := kinds[i].fail(f, victim); err != nil {
				return summary(), fmt.Errorf("%s: %w", kinds[i].name, err)
			}
			counts[i]++
			if _, err := f.cluster.Leader(); err != nil {
				return summary(), err
			}
			time.Sleep(time.Second)
		}
	}
}

// victim returns the leader half of the time, because its failures affect all clients.
func (f *failures) victim() (*members.Member, error) {
	if f.rng.IntN(2) == 0 {
		return f.cluster.Leader()
	}
	return f.cluster.Members()[f.rng.IntN(3)], nil
}

func (f *failures) kill(m *members.Member) error {
	m.Kill()
	time.Sleep(time.Duration(f.rng.IntN(1000)) * time.Millisecond)
	return m.Restart(f.cluster.Initial())
}

func (f *failures) pause(m *members.Member) error {
	if err := m.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	f.last()
	return m.Signal(syscall.SIGCONT)
}

func (f *failures) part(m *members.Member, from sides) error {
	f.relays.cut(m, from)
	f.last()
	f.relays.heal(f.rng.IntN(2) == 0)
	return nil
}

// last waits as long as a pause or partition lasts: some end before clients and members notice them.
func (f *failures) last() {
	time.Sleep(time.Second + time.Duration(f.rng.IntN(5000))*time.Millisecond)
}

// newCluster starts three members behind relays. It returns their addresses for clients.
func newCluster(dir, release string, r *relays) (*members.Cluster, []string, error) {
	c := &members.Cluster{Dir: dir}
	var endpoints []string
	for i := range 3 {
		m, err := members.New(dir, fmt.Sprintf("m%d", i), release)
		if err != nil {
			return c, nil, err
		}
		endpoint, err := r.place(m)
		if err != nil {
			return c, nil, err
		}
		endpoints = append(endpoints, endpoint)
		c.Append(m)
	}
	if err := c.StartAll(); err != nil {
		return c, nil, err
	}
	for _, m := range c.Members() {
		if err := members.Retry(harness.Patience, func() error { return r.learn(m) }); err != nil {
			return c, nil, err
		}
	}
	return c, endpoints, nil
}

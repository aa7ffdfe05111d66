package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// nemesis causes random faults in a cluster. One goroutine affects the network, another one processes and
// disks.
type nemesis struct {
	judge   *harness.Judge
	cluster *members.Cluster
	wires   wires
	// steady is held by operations that need a working network.
	steady sync.RWMutex

	mu     sync.Mutex
	ids    map[*members.Member]uint64
	counts map[string]int
	errs   []error
	joined int
	// small is the member on a separate small disk that can be filled.
	small *members.Member
	// wasFull: that disk has been filled at least once.
	wasFull bool
}

func (n *nemesis) id(m *members.Member) uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ids[m]
}

func (n *nemesis) setID(m *members.Member, id uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ids[m] = id
}

func (n *nemesis) did(what string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.counts[what]++
}

func (n *nemesis) fail(format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.errs = append(n.errs, fmt.Errorf(format, args...))
}

// named returns the name of the member with an id, or "" if it is unknown.
func (n *nemesis) named(id uint64) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	for m, known := range n.ids {
		if known == id {
			return m.Name
		}
	}
	return ""
}

// newMember creates a Stanchion member with its own network connection and clock. Its log is short, so that
// returning members need snapshots.
func (n *nemesis) newMember(name string) (*members.Member, error) {
	m, err := members.New(n.cluster.Dir, name, harness.Ours)
	if err != nil {
		return nil, err
	}
	m.Flags = []string{"--snapshot-count=500", "--snapshot-catchup-entries=200"}
	if err := m.OwnClock(); err != nil {
		return nil, err
	}
	return m, n.wires.place(m)
}

// learnIDs requests the ids of all members.
func (n *nemesis) learnIDs() error {
	for _, m := range n.cluster.Members() {
		err := members.Retry(harness.Patience, func() error {
			status, err := m.Status()
			if err == nil {
				n.setID(m, status.Header.MemberId)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// leader returns the leader if a member knows it, otherwise a random member.
func (n *nemesis) leader(rng *rand.Rand) *members.Member {
	all := n.cluster.Members()
	for _, m := range all {
		var leader uint64
		_ = m.With(time.Second, func(ctx context.Context, c *clientv3.Client) error {
			status, err := c.Status(ctx, m.Client)
			if err == nil {
				leader = status.Leader
			}
			return err
		})
		for _, other := range all {
			if leader != 0 && n.id(other) == leader {
				return other
			}
		}
	}
	return all[rng.IntN(len(all))]
}

// victim returns the leader in half of the cases, otherwise a random member.
func (n *nemesis) victim(rng *rand.Rand) *members.Member {
	if rng.IntN(2) == 0 {
		return n.leader(rng)
	}
	all := n.cluster.Members()
	return all[rng.IntN(len(all))]
}

func between(rng *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(rng.Int64N(int64(most-least)))
}

// both returns both directions between each of some members and each of others.
func (n *nemesis) both(some, others []*members.Member) []link {
	return append(n.oneWay(some, others), n.oneWay(others, some)...)
}

func (n *nemesis) oneWay(from, to []*members.Member) []link {
	var links []link
	for _, a := range from {
		for _, b := range to {
			if a != b {
				links = append(links, link{a.Name, b.Name})
			}
		}
	}
	return links
}

func shuffled(rng *rand.Rand, all []*members.Member) []*members.Member {
	all = append([]*members.Member(nil), all...)
	rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// troubleNetwork causes and ends network faults until the context ends.
func (n *nemesis) troubleNetwork(ctx context.Context, rng *rand.Rand) {
	for ctx.Err() == nil {
		time.Sleep(between(rng, time.Second, 5*time.Second))
		n.steady.RLock()
		n.oneTrouble(rng)
		time.Sleep(between(rng, 500*time.Millisecond, 4*time.Second))
		n.heal(rng.IntN(2) == 0)
		n.steady.RUnlock()
	}
}

// heal ends all network faults.
func (n *nemesis) heal(cut bool) {
	if err := n.wires.heal(cut); err != nil {
		n.fail("the network does not heal: %w", err)
	}
}

// strain applies a fault to links and counts it.
func (n *nemesis) strain(what string, t trouble, links []link) {
	n.did(what)
	if err := n.wires.set(t, links...); err != nil {
		n.fail("%s: %w", what, err)
	}
}

func (n *nemesis) oneTrouble(rng *rand.Rand) {
	all := shuffled(rng, n.cluster.Members())
	victim := []*members.Member{n.victim(rng)}
	half := len(all) / 2
	blocked := trouble{blocked: true}
	switch rng.IntN(7) {
	case 0:
		n.strain("isolated member", blocked, n.both(victim, all))
	case 1:
		n.strain("partition", blocked, n.both(all[:half], all[half:]))
	case 2:
		n.strain("member that is not heard", blocked, n.oneWay(victim, all))
	case 3:
		n.strain("member that hears nothing", blocked, n.oneWay(all, victim))
	case 4:
		// Two groups that only one member in the middle can reach.
		n.strain("bridge", blocked, n.both(all[:half], all[half+1:]))
	case 5:
		if n.wires.delays() {
			delay := between(rng, 10*time.Millisecond, 300*time.Millisecond)
			n.strain("delay", trouble{delay: delay}, n.both(all, all))
			return
		}
		fallthrough
	default:
		n.strain("loss", trouble{loss: 0.02 + 0.2*rng.Float64()}, n.both(all, all))
	}
}

// troubleProcesses causes and ends faults of processes and disks until the context ends.
func (n *nemesis) troubleProcesses(ctx context.Context, rng *rand.Rand) {
	for ctx.Err() == nil {
		time.Sleep(between(rng, 200*time.Millisecond, 3*time.Second))
		n.oneFault(rng)
	}
}

func (n *nemesis) oneFault(rng *rand.Rand) {
	n.raise()
	switch rng.IntN(14) {
	case 0, 1, 2:
		n.did("kill -9")
		n.killAndRestart(rng, n.victim(rng))
	case 3:
		n.did("kill -9 of all")
		n.killAndRestart(rng, n.cluster.Members()...)
	case 4, 5:
		n.did("SIGSTOP")
		n.stopAndContinue(rng)
	case 6, 7:
		n.did("hanging disk")
		n.hang(n.victim(rng), 1, between(rng, time.Second, 5*time.Second), 0)
	case 8:
		n.did("slow disk")
		n.hang(n.victim(rng), 20, between(rng, 20*time.Millisecond, 200*time.Millisecond), 10*time.Millisecond)
	case 9:
		n.fillDisk(rng)
	case 10:
		n.did("rolling restart")
		n.restartAll()
	case 11, 12:
		n.jump(rng)
	default:
		n.replace(rng)
	}
}

func (n *nemesis) restart(m *members.Member) {
	if err := m.Restart(n.cluster.Initial()); err != nil {
		n.fail("%s does not start: %w", m, err)
	}
}

func (n *nemesis) killAndRestart(rng *rand.Rand, victims ...*members.Member) {
	for _, m := range victims {
		m.Kill()
	}
	time.Sleep(between(rng, 0, 3*time.Second))
	for _, m := range victims {
		n.restart(m)
	}
}

func (n *nemesis) stopAndContinue(rng *rand.Rand) {
	m := n.victim(rng)
	if !m.Runs() {
		return
	}
	_ = m.Signal(syscall.SIGSTOP)
	time.Sleep(between(rng, 200*time.Millisecond, 5*time.Second))
	_ = m.Signal(syscall.SIGCONT)
}

func (n *nemesis) hang(m *members.Member, times int, stopped, running time.Duration) {
	if !m.Runs() {
		return
	}
	if err := hang(m.PID(), times, stopped, running); err != nil && !n.isEnding(m) {
		n.fail("%s: %w", m, err)
	}
}

// isEnding returns whether a member is stopping because its disk is full. Its threads then end one after the
// other.
func (n *nemesis) isEnding(m *members.Member) bool {
	if m != n.small {
		return false
	}
	select {
	case <-m.Exited():
		return true
	case <-time.After(5 * time.Second):
		return false
	}
}

// jump shifts the wall clock of a member by seconds or hours.
func (n *nemesis) jump(rng *rand.Rand) {
	n.did("clock jump")
	furthest := []time.Duration{10 * time.Second, 10 * time.Hour}[rng.IntN(2)]
	m := n.victim(rng)
	if err := m.SetClock(between(rng, -furthest, furthest)); err != nil {
		n.fail("the clock of %s: %w", m, err)
	}
}

// fillDisk fills the small disk for some time. If the member stops, it is started again.
func (n *nemesis) fillDisk(rng *rand.Rand) {
	n.did("full disk")
	n.wasFull = true
	giveBack, err := fill(n.small.Dir)
	if err != nil {
		n.fail("the disk of %s cannot be filled: %w", n.small, err)
		return
	}
	time.Sleep(between(rng, 500*time.Millisecond, 4*time.Second))
	giveBack()
	n.raise()
}

// raise starts the member with the small disk again if it has stopped, which may take a moment.
func (n *nemesis) raise() {
	if !n.small.Runs() {
		if !n.wasFull {
			n.fail("%s has ended before its disk was filled: %s", n.small, n.small.LastLines())
		}
		n.did("stopped by a full disk")
		n.restart(n.small)
	}
}

func (n *nemesis) restartAll() {
	for _, m := range n.cluster.Members() {
		n.raise()
		if err := m.Stop(); err != nil {
			n.fail("rolling restart: %w", err)
		}
		n.restart(m)
		// The wait is limited, so that the next member may fail before this one is back.
		_ = members.Retry(5*time.Second, func() error { _, err := m.Status(); return err })
	}
}

// replace replaces a member by a new one. It needs a working network, because a cluster with faults refuses
// the change.
func (n *nemesis) replace(rng *rand.Rand) {
	all := n.cluster.Members()
	place := rng.IntN(len(all))
	if all[place] == n.small {
		place = (place + 1) % len(all)
	}
	n.steady.Lock()
	defer n.steady.Unlock()
	n.heal(true)
	if err := n.await(); err != nil {
		n.fail("before a replacement: %w", err)
		return
	}
	n.mu.Lock()
	n.joined++
	name := fmt.Sprintf("j%d", n.joined)
	n.mu.Unlock()
	fresh, err := n.newMember(name)
	if err != nil {
		n.fail("%w", err)
		return
	}
	asLearner := rng.IntN(2) == 0
	n.did(map[bool]string{true: "replacement by a learner", false: "replacement"}[asLearner])
	if err := n.cluster.Replace(place, fresh, asLearner); err != nil {
		n.fail("%s by %s: %w", all[place], fresh, err)
		return
	}
	if status, err := fresh.Status(); err == nil {
		n.setID(fresh, status.Header.MemberId)
	}
}

// Tests clusters under random faults. Clients write, read and watch registers while members are killed,
// stopped, disconnected, slowed down, restarted and replaced. Afterwards the history must be linearizable, no
// acknowledged write lost, every watch complete, and all members equal.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	clients  = 6
	watchers = 3
	// Time limit for the linearizability check.
	search = 15 * time.Minute
)

func main() {
	noNamespace := enterNamespace()
	harness.Run("cluster", func(j *harness.Judge) error {
		if noNamespace != nil {
			return fmt.Errorf("no network namespace: %w; this judge needs root, iproute2, nftables and util-linux", noNamespace)
		}
		seconds, err := number("CLUSTER_SECONDS", 180)
		if err != nil {
			return err
		}
		seed, err := number("CLUSTER_SEED", uint64(time.Now().UnixNano()))
		if err != nil {
			return err
		}
		j.Say("CLUSTER_SEED=%d CLUSTER_SECONDS=%d", seed, seconds)
		proxied := func(n *nemesis) (wires, error) { return newProxies(seed, n.named), nil }
		wired := func(*nemesis) (wires, error) { return newNamespaces() }
		// Each cluster size gets half of the time.
		half := time.Duration(seconds) * time.Second / 2
		if err := judge(j, 3, half, seed, wired); err != nil {
			return err
		}
		return judge(j, 5, half, seed+1, proxied)
	})
}

func number(name string, otherwise uint64) (uint64, error) {
	text := os.Getenv(name)
	if text == "" {
		return otherwise, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	return n, nil
}

// judge tests a cluster of one size. `wire` creates its network.
func judge(j *harness.Judge, size int, length time.Duration, seed uint64, wire func(*nemesis) (wires, error)) error {
	dir := j.Temp(fmt.Sprint(size))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	n := &nemesis{
		judge: j, cluster: &members.Cluster{Dir: dir}, ids: map[*members.Member]uint64{}, counts: map[string]int{},
	}
	var err error
	if n.wires, err = wire(n); err != nil {
		return err
	}
	defer n.wires.end()
	c := n.cluster
	for i := range size {
		m, err := n.newMember(fmt.Sprintf("m%d", i))
		if err != nil {
			return err
		}
		c.Append(m)
	}
	n.small = c.Members()[0]
	if err := smallDisk(n.small.Dir); err != nil {
		return fmt.Errorf("no small disk at %s: %w; this judge needs the right to mount a file system", n.small.Dir, err)
	}
	defer func() { _ = syscall.Unmount(n.small.Dir, syscall.MNT_DETACH) }()
	defer func() { c.End() }()
	if err := c.StartAll(); err != nil {
		return err
	}
	if err := n.learnIDs(); err != nil {
		return err
	}
	l, err := startLoad(c, seed, clients, watchers)
	if err != nil {
		return err
	}
	// A busy machine answers less in the same time, so it gets more time.
	n.trouble(length, seed)
	for more := uint64(1); answered(l, length) != nil && len(n.errs) == 0 && more <= 5; more++ {
		n.trouble(length, seed+2*more)
	}
	what := fmt.Sprintf("%d members on %s", size, n.wires.what())
	j.Check(n.recovered(), "%s: all serve after %s", what, n.summary())
	j.Check(answered(l, length), "%s: enough was answered to judge by", what)
	if err := l.finish(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	answered, unknown := l.recorder.Counts()
	j.Check(l.recorder.Judge(search), "%s: a linearizable history of %d answers, and %d operations without one", what, answered, unknown)
	events, err := judgeWatches(c, l)
	j.Check(err, "%s: %d watchers saw all %d events once and in order; %d acknowledged writes stand where they were acknowledged",
		what, watchers, events, len(l.recorder.Acknowledged()))
	j.Check(c.SameHistory(), "%s: HashKV is the same on all", what)
	j.Check(judgeClocks(c), "%s: a lease lasts as long as it was granted for while all wall clocks jump by months", what)
	return nil
}

// trouble causes faults of both kinds for some time, then ends them.
func (n *nemesis) trouble(length time.Duration, seed uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), length)
	defer cancel()
	var hands sync.WaitGroup
	for i, hand := range []func(context.Context, *rand.Rand){n.troubleNetwork, n.troubleProcesses} {
		hands.Add(1)
		go func() {
			defer hands.Done()
			hand(ctx, rand.New(rand.NewPCG(seed, uint64(i))))
		}()
	}
	hands.Wait()
	n.heal(true)
}

// recovered starts stopped members and waits for all. Only a full disk may have stopped a member by itself.
func (n *nemesis) recovered() error {
	if len(n.errs) > 0 {
		return fmt.Errorf("%v", n.errs)
	}
	return n.await()
}

// await waits for all members. The one with the small disk may still stop because the disk was full.
func (n *nemesis) await() error {
	for _, m := range n.cluster.Members() {
		err := m.AwaitReady()
		for tries := 0; m == n.small && errors.Is(err, members.ErrEnded) && tries < 3; tries++ {
			n.raise()
			err = m.AwaitReady()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// answered checks that enough operations succeeded. An empty history would always be linearizable.
func answered(l *load, length time.Duration) error {
	answered, unknown := l.recorder.Counts()
	if least := int(5 * length.Seconds()); answered < least || answered < 4*unknown {
		return fmt.Errorf("%d answers of %d at least, %d operations without one", answered, least, unknown)
	}
	return nil
}

func (n *nemesis) summary() string {
	var all []string
	for what, times := range n.counts {
		all = append(all, fmt.Sprintf("%d × %s", times, what))
	}
	sort.Strings(all)
	return strings.Join(all, ", ")
}

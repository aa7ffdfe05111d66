// Measures the latencies of a cluster of three while a new member receives a large database. It prints figures and has no
// verdict. The main figure is the last one: the p99 of the writes during the transfer, divided by the undisturbed p99. It is
// the median of all rounds, because the disk may stall in one of them.
//
//	CATCHUP_MIB      size of the database in MiB (1024)
//	CATCHUP_RATE     writes per second (5000)
//	CATCHUP_ROUNDS   number of rounds (3)
//	CATCHUP_RELEASE  release of the members: ours, or an etcd release such as 3.7
//	CATCHUP_LATE     folder for the new member's data (default: next to the others)
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	// Size of a value in the transferred database, in bytes.
	large = 64 << 10
	// Size of the values that are written during the transfer, in bytes.
	small = 128
	// Pause for the disk after the database is filled.
	settling = 5 * time.Second
	// Duration of the undisturbed load.
	quiet = 15 * time.Second
	// Time limit for the new member, and the pause between two checks whether it has caught up.
	patience, pause = 150 * time.Second, 250 * time.Millisecond
)

func main() {
	harness.Run("catchup", func(j *harness.Judge) error {
		release := harness.Ours
		if named := os.Getenv("CATCHUP_RELEASE"); named != "" {
			release = named
		}
		c, err := members.NewCluster(j.Temp("cluster"), release, release, release)
		if c != nil {
			defer c.End()
		}
		if err != nil {
			return err
		}
		if err := fill(c, number("CATCHUP_MIB", 1024)); err != nil {
			return err
		}
		leader, err := c.Leader()
		if err != nil {
			return err
		}
		l := &load{rate: number("CATCHUP_RATE", 5000)}
		if err := l.start(leader); err != nil {
			return err
		}
		defer l.stop()
		var ratios []float64
		for n := range number("CATCHUP_ROUNDS", 3) {
			time.Sleep(settling)
			l.take()
			time.Sleep(quiet)
			undisturbed := l.take()
			j.Say("undisturbed:            %s; leader %s", undisturbed, memory(leader))
			j.Say("p99 by second, ms:      %s", undisturbed.bySecond())
			fresh, err := newcomer(c, release, n)
			if err != nil {
				return err
			}
			joining, err := join(j, c, leader, fresh, l)
			if err != nil {
				return err
			}
			usual := undisturbed.percentile(99)
			ratios = append(ratios, joining.percentile(99)/usual)
			j.Say("p99 %.1f times the undisturbed; %.2f %% of the writes took more than twice the undisturbed p99, undisturbed %.2f %%",
				ratios[len(ratios)-1], joining.share(2*usual), undisturbed.share(2*usual))
		}
		j.Say("p99 while a member joins, in times of the undisturbed: median %.1f of %.1f", median(ratios), ratios)
		return nil
	})
}

// newcomer creates a member without starting it.
func newcomer(c *members.Cluster, release string, n int) (*members.Member, error) {
	dir := c.Dir
	if named := os.Getenv("CATCHUP_LATE"); named != "" {
		var err error
		if dir, err = os.MkdirTemp(named, "catchup"); err != nil {
			return nil, err
		}
	}
	return members.New(dir, fmt.Sprintf("late%d", n), release)
}

// join adds a member under load until it is a voter, returns the latencies, and removes it again.
func join(j *harness.Judge, c *members.Cluster, leader, fresh *members.Member, l *load) (window, error) {
	if fresh.Dir != filepath.Join(c.Dir, fresh.Name) {
		defer os.RemoveAll(filepath.Dir(fresh.Dir))
	}
	var id uint64
	if err := c.Change(leader, "add", members.AddTo(fresh, true, &id)); err != nil {
		return window{}, err
	}
	place := len(c.Members())
	c.Append(fresh)
	l.take()
	began, arrived := time.Now(), arrivals(fresh)
	if err := fresh.Start(c.Initial(), "existing"); err != nil {
		return window{}, err
	}
	err := members.Retry(patience, func() error {
		time.Sleep(pause)
		_, err := l.client.MemberPromote(context.Background(), id)
		return err
	})
	if err != nil {
		return window{}, fmt.Errorf("promotion: %w\n%s", err, fresh.LastLines())
	}
	took, joining := time.Since(began), l.take()
	size, err := os.Stat(filepath.Join(fresh.Dir, "member/snap/db"))
	if err != nil {
		return window{}, err
	}
	j.Say("while a member joins:   %s; leader %s, new member %s", joining, memory(leader), memory(fresh))
	j.Say("p99 by second, ms:      %s", joining.bySecond())
	j.Say("MiB on disk by then:    %s", arrived())
	j.Say("%d MiB were there, caught up and promoted %.1f s after its start", size.Size()>>20, took.Seconds())

	if err := c.Change(leader, "remove", members.RemoveFrom(id)); err != nil {
		return window{}, err
	}
	c.Remove(place)
	fresh.Kill()
	return joining, nil
}

func number(name string, otherwise int) int {
	if n, err := strconv.Atoi(os.Getenv(name)); err == nil {
		return n
	}
	return otherwise
}

// fill writes this number of mebibytes to keys that are never written again.
func fill(c *members.Cluster, mebibytes int) error {
	client, err := members.Connect(c.Endpoints()...)
	if err != nil {
		return err
	}
	defer client.Close()
	value := strings.Repeat("x", large)
	work := make(chan int)
	errs := make(chan error, 8)
	var writers sync.WaitGroup
	for range 8 {
		writers.Add(1)
		go func() {
			defer writers.Done()
			for n := range work {
				if _, err := client.Put(context.Background(), fmt.Sprintf("large/%08d", n), value); err != nil {
					errs <- err
					for range work {
					}
					return
				}
			}
		}()
	}
	for n := range mebibytes << 20 / large {
		work <- n
	}
	close(work)
	writers.Wait()
	select {
	case err := <-errs:
		return err
	default:
		return nil
	}
}

// load writes at a fixed rate, independent of the response times.
type load struct {
	rate   int
	client *clientv3.Client
	end    context.CancelFunc

	mu  sync.Mutex
	now window
}

// window contains the results of the writes in a period.
type window struct {
	since   time.Time
	length  time.Duration
	answers []answer
	failed  int
}

// answer is the result of a write: the time at which it was sent, since the start of the window, and its
// duration.
type answer struct{ sent, took time.Duration }

func (l *load) start(m *members.Member) error {
	client, err := m.Connect()
	if err != nil {
		return err
	}
	ctx, end := context.WithCancel(context.Background())
	l.client, l.end, l.now.since = client, end, time.Now()
	value := strings.Repeat("y", small)
	go func() {
		began, sent := time.Now(), 0
		for ctx.Err() == nil {
			for due := int(time.Since(began).Seconds() * float64(l.rate)); sent < due; sent++ {
				go l.one(ctx, fmt.Sprintf("small/%05d", sent%10000), value)
			}
			time.Sleep(time.Millisecond)
		}
	}()
	return nil
}

func (l *load) one(ctx context.Context, key, value string) {
	began := time.Now()
	_, err := l.client.Put(ctx, key, value)
	took := time.Since(began)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.now.failed++
		return
	}
	l.now.answers = append(l.now.answers, answer{began.Sub(l.now.since), took})
}

// take returns the writes that were answered since the last call.
func (l *load) take() window {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.now
	taken.length = time.Since(taken.since)
	l.now = window{since: time.Now()}
	return taken
}

func (w window) String() string {
	times := w.times()
	return fmt.Sprintf("%5.0f writes/s, p50 %.1f ms, p99 %.1f ms, slowest %.0f ms, %d failed",
		float64(len(times))/w.length.Seconds(), percentile(times, 50), percentile(times, 99), percentile(times, 100), w.failed)
}

func (w window) times() []time.Duration {
	times := make([]time.Duration, len(w.answers))
	for i, a := range w.answers {
		times[i] = a.took
	}
	return times
}

// percentile returns a latency in milliseconds.
func (w window) percentile(percent int) float64 {
	return percentile(w.times(), percent)
}

// share returns the percentage of writes that took longer than `limit` milliseconds.
func (w window) share(limit float64) float64 {
	slow := 0
	for _, a := range w.answers {
		if milliseconds(a.took) > limit {
			slow++
		}
	}
	return 100 * float64(slow) / float64(max(len(w.answers), 1))
}

// bySecond returns the 99th percentile of each second's writes, and the median of these. The median hides
// single stalls of the disk.
func (w window) bySecond() string {
	seconds := make([][]time.Duration, int(w.length.Seconds())+1)
	for _, a := range w.answers {
		if s := int(a.sent.Seconds()); a.sent >= 0 && s < len(seconds) {
			seconds[s] = append(seconds[s], a.took)
		}
	}
	var text strings.Builder
	var found []float64
	for _, times := range seconds {
		if len(times) > 0 {
			found = append(found, percentile(times, 99))
			fmt.Fprintf(&text, "%6.0f", found[len(found)-1])
		}
	}
	fmt.Fprintf(&text, "; median %.0f", median(found))
	return text.String()
}

func median(of []float64) float64 {
	sorted := slices.Sorted(slices.Values(of))
	if len(sorted) == 0 {
		return 0
	}
	return sorted[len(sorted)/2]
}

// percentile sorts the times and returns a percentile in milliseconds.
func percentile(times []time.Duration, percent int) float64 {
	if len(times) == 0 {
		return 0
	}
	sort.Slice(times, func(a, b int) bool { return times[a] < times[b] })
	return milliseconds(times[min(len(times)*percent/100, len(times)-1)])
}

func milliseconds(d time.Duration) float64 {
	return float64(d.Microseconds()) / 1000
}

// arrivals records every second how much data the new member has on disk, until the returned function is
// called.
func arrivals(m *members.Member) func() string {
	ctx, end := context.WithCancel(context.Background())
	var text strings.Builder
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Second):
				fmt.Fprintf(&text, "%6d", largest(filepath.Join(m.Dir, "member/snap"))>>20)
			}
		}
	}()
	return func() string {
		end()
		<-done
		return text.String()
	}
}

// largest returns the size of the largest file in a folder; 0 if there is none.
func largest(dir string) int64 {
	entries, _ := os.ReadDir(dir)
	var found int64
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			found = max(found, info.Size())
		}
	}
	return found
}

func (l *load) stop() {
	l.end()
	l.client.Close()
}

// memory returns the anonymous memory of the process. Pages of the mapped database do not count, because the
// kernel can drop them.
func memory(m *members.Member) string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.PID()))
	if err != nil {
		return "is gone"
	}
	for _, line := range strings.Split(string(text), "\n") {
		if kib, found := strings.CutPrefix(line, "RssAnon:"); found {
			n, _ := strconv.Atoi(strings.Fields(kib)[0])
			return fmt.Sprintf("holds %d MiB", n>>10)
		}
	}
	return "says nothing"
}

// Measures how long clusters accept no writes after a member has failed or stopped, and how long new clusters need for
// their first write. Each event happens to Stanchion and to etcd 3.7 in turn. It prints figures and has no verdict.
// Arguments name other releases, such as `ours` or `3.6`.
package main

import (
	"fmt"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// event is one row of the result.
type event struct {
	name string
	// measure runs all rounds of one release.
	measure func(j *harness.Judge, release string, rounds int) (times, error)
	// Goals of Stanchion for the median and the 95th percentile; 0 if there is none.
	median, most time.Duration
}

var events = []event{
	{"kill-3", killed(0, 3), 100 * time.Millisecond, 250 * time.Millisecond},
	{"kill-5", killed(0, 5), 100 * time.Millisecond, 250 * time.Millisecond},
	{"kill-3-busy", killed(6, 3), 300 * time.Millisecond, 600 * time.Millisecond},
	{"kill-5-busy", killed(6, 5), 300 * time.Millisecond, 600 * time.Millisecond},
	{"kill-mixed", killed(0, 1, "3.7", "3.7"), 0, 0},
	{"stop", stopped, 50 * time.Millisecond, 100 * time.Millisecond},
	{"silence", silenced, 0, 0},
	{"start", started(false), 0, 500 * time.Millisecond},
	{"start-tls", started(true), 0, 500 * time.Millisecond},
}

func main() {
	harness.Run("failover", func(j *harness.Judge) error {
		rounds := 50
		if n, err := strconv.Atoi(os.Getenv("FAILOVER_ROUNDS")); err == nil {
			rounds = n
		}
		releases := []string{harness.Ours, "3.7"}
		if len(os.Args) > 1 {
			releases = os.Args[1:]
		}
		selected := strings.Fields(os.Getenv("FAILOVER_EVENTS"))
		for _, event := range events {
			if len(selected) > 0 && !slices.Contains(selected, event.name) {
				continue
			}
			for _, release := range releases {
				times, err := event.measure(j, release, rounds)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", event.name, release, err)
				}
				j.Say("%-11s %-4s %s%s", event.name, release, times, event.goals(release))
			}
		}
		if len(selected) > 0 && !slices.Contains(selected, "calm") {
			return nil
		}
		for _, release := range releases {
			if err := calm(j, release); err != nil {
				return fmt.Errorf("calm, %s: %w", release, err)
			}
		}
		return nil
	})
}

func (e event) goals(release string) string {
	if release != harness.Ours || e.most == 0 {
		return ""
	}
	if e.median == 0 {
		return fmt.Sprintf("; goal: p95 %d", e.most.Milliseconds())
	}
	return fmt.Sprintf("; goal: p50 %d, p95 %d", e.median.Milliseconds(), e.most.Milliseconds())
}

// times are the results of all rounds of an event.
type times struct {
	rounds []time.Duration
	// more describes further results.
	more string
}

func (t times) String() string {
	return fmt.Sprintf("%s ms (%d rounds)%s", percentiles(t.rounds), len(t.rounds), t.more)
}

func percentiles(all []time.Duration) string {
	if len(all) == 0 {
		return "nothing"
	}
	sort.Slice(all, func(a, b int) bool { return all[a] < all[b] })
	at := func(share float64) int64 { return all[int(share*float64(len(all)-1)+0.5)].Milliseconds() }
	return fmt.Sprintf("p50 %4d, p95 %4d, longest %4d", at(0.5), at(0.95), at(1))
}

// cluster starts a cluster with this number of members of a release, and with others.
func cluster(j *harness.Judge, release string, size int, others ...string) (*members.Cluster, error) {
	releases := append(slices.Repeat([]string{release}, size), others...)
	dir, err := os.MkdirTemp(j.Temp(), release+"-")
	if err != nil {
		return nil, err
	}
	return members.NewCluster(dir, releases...)
}

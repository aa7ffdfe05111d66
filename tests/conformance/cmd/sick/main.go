// Gives one member of three a bad disk or link, and checks that its clients continue. With -table, it measures their rate.
package main

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

const (
	etcd = "3.7"
	// lanes is the number of cases at the same time.
	lanes = 4
	// The positions of the members. No fault hits only the bystander.
	leader, bystander, follower = 0, 1, 2
)

// scenario is a cluster, its fault, and the expected reaction.
type scenario struct {
	name, text string
	// etcds is the number of members that run etcd, from the leader on.
	etcds int
	// hasUsers: TLS, with users from certificates.
	hasUsers bool
	// flag is a further flag of the sick member.
	flag  string
	sick  int
	fault func(*cluster) (repair func())

	// cause is the lasting condition of the sick member, if it has one.
	cause string
	// advice is the finding of doctor about the sick member. Without one, no member may act.
	advice    advice
	handsOver bool
}

var (
	hungLog = advice{Check: "sick", Fact: "the disk of its log"}
	cutLink = advice{Check: "cut-link", Fact: "no answer from m2"}
)

var scenarios = []scenario{
	{name: "hung-disk", text: "a follower's disk hangs", sick: follower, fault: hangFollower, cause: "hung-log", advice: hungLog},
	{name: "cut", text: "the leader's link to a follower is cut", sick: leader, fault: cut, advice: cutLink, handsOver: true},
	{
		name: "hung-db", text: "the leader's database hangs", sick: leader, fault: hangDatabase,
		cause: "hung-database", advice: advice{Check: "sick", Fact: "the disk of its database"}, handsOver: true,
	},
	{
		name: "slow-disk", text: "the leader's syncs take 300 ms", sick: leader, fault: slowDisks(leader),
		cause: "slow-log", advice: advice{Check: "sick", Fact: "more slowly"}, handsOver: true,
	},
	{
		name: "distant", text: "the leader is 600 ms away", sick: leader, fault: moveLeaderAway,
		advice: advice{Check: "slow-peer", Fact: "away from the others"}, handsOver: true,
	},
	{
		name: "priority", text: "the member with the highest priority loses a link", flag: "--leader-priority=10", sick: leader, fault: cut,
		advice: cutLink, handsOver: true,
	},
	{
		name: "users", text: "a follower's disk hangs, with TLS and users", hasUsers: true, sick: follower, fault: hangFollower,
		cause: "hung-log", advice: hungLog,
	},
	{
		name: "etcd-leads", text: "a follower loses its link to a leader that runs etcd", etcds: 1, sick: follower, fault: cut,
		cause: "cut-off", advice: advice{Check: "sick", Fact: "does not reach the leader"},
	},
	{
		name: "only-etcd", text: "a follower's disk hangs next to two members of etcd", etcds: 2, sick: follower, fault: hangFollower,
		cause: "hung-log", advice: hungLog,
	},
	{name: "off", text: "the leader's syncs take 300 ms, with the flag off", flag: "--avoid-sick-members=false", sick: leader, fault: slowDisks(leader)},
	{name: "all-slow", text: "all syncs take 300 ms", sick: leader, fault: slowDisks(leader, bystander, follower)},
}

var (
	measures = flag.Bool("table", false, "print the rates of Stanchion and etcd, without a verdict")
	patience = flag.Duration("patience", harness.Patience, "longest wait for a state")
)

func main() {
	flag.Parse()
	harness.Run("sick", func(j *harness.Judge) error {
		selected, err := choose(flag.Args())
		if err != nil {
			return err
		}
		if *measures {
			return table(j, selected)
		}
		var all sync.WaitGroup
		busy := make(chan struct{}, lanes)
		for _, s := range selected {
			busy <- struct{}{}
			all.Go(func() {
				defer func() { <-busy }()
				began := time.Now()
				err := play(j.Temp(s.name), s, 250*time.Millisecond, (*trial).judge)
				j.Check(err, "%s: %s (%.0f s)", s.name, s.text, time.Since(began).Seconds())
			})
		}
		all.Wait()
		return nil
	})
}

// choose returns the named scenarios. Without names, each lane gets this run's share.
func choose(names []string) (selected []scenario, err error) {
	if len(names) == 0 {
		selected = harness.Some(slices.Repeat(scenarios, lanes))
		return selected[:min(len(selected), len(scenarios))], nil
	}
	for _, name := range names {
		i := slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("no case %q; tests/conformance/README.md lists them", name)
		}
		selected = append(selected, scenarios[i])
	}
	return selected, nil
}

// table prints the puts per second of the client with all endpoints, and its failed puts in the first 10 s of the fault.
func table(j *harness.Judge, selected []scenario) error {
	fmt.Println("| case | puts/s before | from 5 to 10 s | failed | etcd: before | from 5 to 10 s | failed |\n|---|--:|--:|--:|--:|--:|--:|")
	for _, ours := range selected {
		theirs, row := ours, "| "+ours.text+" |"
		theirs.name, theirs.etcds, theirs.flag = ours.name+"-etcd", 3, ""
		for _, s := range []scenario{ours, theirs} {
			if err := play(j.Temp(s.name), s, 0, func(t *trial) error {
				time.Sleep(2 * time.Second)
				before, failed := t.load.rate(3*time.Second), t.load.failed.Load()
				defer s.fault(t.cluster)()
				time.Sleep(5 * time.Second)
				during := t.load.rate(5 * time.Second)
				row += fmt.Sprintf(" %.0f | %.0f | %d |", before, during, t.load.failed.Load()-failed)
				return nil
			}); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
		fmt.Println(row)
	}
	return nil
}

// Gives one member of three a bad disk or link, and checks that its clients continue. With -rates or -table, it measures their rate.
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
	// flag is a further flag of the leader.
	flag  string
	sick  int
	fault func(*cluster) (repair func())

	// cause is the lasting condition of the sick member, if it has one.
	cause string
	// advice is the finding of doctor about the sick member. Without one, no member may act.
	advice    advice
	handsOver bool
	// keepsLeader forbids an election.
	keepsLeader bool
	// share is the part of the rate that must return, if the case promises one.
	share float64
	// verdict replaces the checks of a lasting fault.
	verdict func(*trial) error
	// beginsEarlier: the members first run the earlier build.
	beginsEarlier bool
}

var (
	hungLog = advice{Check: "sick", Fact: "the disk of its log"}
	cutOff  = advice{Check: "sick", Fact: "does not reach the leader"}
)

var scenarios = []scenario{
	{name: "hung-disk", text: "a follower's disk hangs", sick: follower, fault: hangFollower, cause: "hung-log", advice: hungLog, share: withBadDisk},
	{
		name: "cut", text: "the leader's link to a follower is cut", sick: follower, fault: cut,
		cause: "cut-off", advice: cutOff, keepsLeader: true, share: withCutLink,
	},
	{
		name: "hung-db", text: "the leader's database hangs", sick: leader, fault: hangDatabase,
		cause: "hung-database", advice: advice{Check: "sick", Fact: "the disk of its database"}, handsOver: true, share: withBadDisk,
	},
	{
		name: "slow-disk", text: "the leader's syncs take 300 ms", sick: leader, fault: slowDisks(leader),
		cause: "slow-log", advice: advice{Check: "sick", Fact: "more slowly"}, handsOver: true, share: withBadDisk,
	},
	{
		name: "distant", text: "the leader is 600 ms away", sick: leader, fault: moveLeaderAway,
		advice: advice{Check: "slow-peer", Fact: "away from the others"}, handsOver: true,
	},
	{
		name: "priority", text: "the member with the highest priority loses a link", flag: "--leader-priority=10", sick: follower, fault: cut,
		cause: "cut-off", advice: cutOff, keepsLeader: true, share: withCutLink,
	},
	{
		name: "users", text: "a follower's disk hangs, with TLS and users", hasUsers: true, sick: follower, fault: hangFollower,
		cause: "hung-log", advice: hungLog,
	},
	{
		name: "etcd-leads", text: "a follower loses its link to a leader that runs etcd", etcds: 1, sick: follower, fault: cut,
		cause: "cut-off", advice: cutOff,
	},
	{
		name: "only-etcd", text: "a follower's disk hangs next to two members of etcd", etcds: 2, sick: follower, fault: hangFollower,
		cause: "hung-log", advice: hungLog,
	},
	{name: "off", text: "the leader's syncs take 300 ms, with the flag off", flag: "--avoid-sick-members=false", sick: leader, fault: slowDisks(leader)},
	{name: "all-slow", text: "all syncs take 300 ms", sick: leader, fault: slowDisks(leader, bystander, follower)},
	{name: "stall", text: "a follower's disk stalls for 5 s", sick: follower, fault: hangFollower, verdict: (*trial).judgeStall},
	{name: "stall-db", text: "the leader's database stalls for 5 s", sick: leader, fault: hangDatabase, verdict: (*trial).judgeStall},
	{name: "stall-etcd", text: "a follower's disk stalls for 5 s next to etcd", etcds: 2, sick: follower, fault: hangFollower, verdict: (*trial).judgeStall},
	{name: "late-write", text: "a cut link returns just after its follower has forwarded", sick: follower, fault: cut, verdict: (*trial).judgeLateWrite},
}

// upgrade needs the flag -earlier.
var upgrade = scenario{name: "upgrade", text: "disks hang during a rolling upgrade", sick: follower, beginsEarlier: true, verdict: (*trial).judgeUpgrade}

var (
	measures    = flag.Bool("table", false, "print the rates of Stanchion and etcd, without a verdict")
	judgesRates = flag.Bool("rates", false, "check the rates during the faults; this needs an idle machine")
	earlier     = flag.String("earlier", "", "path of an earlier build of the server, for the case upgrade")
	patience    = flag.Duration("patience", harness.Patience, "longest wait for a state")
)

func main() {
	flag.Parse()
	harness.Run("sick", func(j *harness.Judge) error {
		if *earlier != "" {
			scenarios = append(scenarios, upgrade)
		}
		selected, err := choose(flag.Args())
		if err != nil {
			return err
		}
		if *measures {
			return table(j, selected)
		}
		if *judgesRates {
			judgeRates(j, selected)
			return nil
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

// choose returns the named scenarios. Without names, a partial run gets one for each lane.
func choose(names []string) (selected []scenario, err error) {
	if len(names) == 0 {
		selected = harness.Some(slices.Repeat(scenarios, lanes))
		if len(selected) < len(scenarios) {
			return selected[:min(len(selected), lanes)], nil
		}
		return selected[:len(scenarios)], nil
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

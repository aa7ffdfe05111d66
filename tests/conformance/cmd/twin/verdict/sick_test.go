package verdict

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// inspected returns a day with one inspection, at which c has given these answers. Calls succeed only at the serving members.
func inspected(t *testing.T, items, serving string, c record.Probes, advice ...record.Advice) *Twins {
	both := twins(t, items)
	for _, member := range day.Each(both.Day.Members()) {
		outcome := record.TimedOut
		if isIn(member, serving) {
			outcome = record.Succeeded
		}
		both.Ours.Calls = slices.Concat(both.Ours.Calls, calls(record.Read, member, outcome), calls(record.Write, member, outcome))
	}
	both.Ours.Inspections = []record.Inspection{{
		Span: span(11, 12), Status: &record.Status{AcceptsWrites: serving != ""}, Doctor: &record.Doctor{Findings: advice},
		Probes: map[string]record.Probes{"c": c},
	}}
	both.Ours.Inspections[0].Status.Failed = day.Each(both.Day.Hit(day.Kill, day.Stop))
	if len(both.Day.Events) == 0 {
		both.Ours.Inspections[0].Status.MayFail = 1
	}
	return both
}

func TestGRPCHealthMustFailOnlyAtAMemberThatKnowsThatOthersServe(t *testing.T) {
	for _, c := range []struct {
		items, serving string
		hasLeader      float64
		mustFail       bool
	}{
		{"hung-disk@c:2s-16s", "ab", 1, true},
		{"hung-disk@c:2s-16s kill@b:2s-16s", "", 1, false},
		{"hung-disk@c:2s-16s cut@bc:2s-16s", "ab", 1, false},
		{"cut@ac:2s-16s", "ab", 0, true},
		{"isolate@c:2s-16s", "ab", 0, false},
	} {
		both := inspected(t, c.items, c.serving, record.Probes{Serving: true, Metrics: map[string]float64{record.HasLeader: c.hasLeader}})
		require.Equal(t, c.mustFail, slices.Contains(both.broken(false), probesFail), c)
	}
}

func TestProbesMayFailAtAMemberThatForwardsUnlessItIsOnlySlow(t *testing.T) {
	for event, mayFail := range map[string]bool{"hung-disk@c": true, "hung-db@c": true, "cut@ac": true, "slow-disk@c": false, "cut@ab": false} {
		both := inspected(t, event+":2s-16s", "abc", record.Probes{})
		require.Equal(t, mayFail, !slices.Contains(both.broken(false), probesPass), event)
	}
}

func TestDoctorMustNameHungSyncsAndCutLinks(t *testing.T) {
	for _, c := range []struct {
		items    string
		hung     time.Duration
		mustName bool
	}{
		{"hung-disk@c:2s-16s", notice, true},
		{"hung-db@c:2s-16s", notice, true},
		{"hung-db@c:2s-16s", time.Second, false},
		{"cut@bc:2s-16s", 0, true},
		{"cut@bc:8s-16s", 0, false},
		{"etcd=b cut@bc:2s-16s", 0, true},
		{"etcd=ab cut@ab:2s-16s", 0, false},
	} {
		probes := record.Probes{Ready: true, Serving: true, Hung: c.hung, Metrics: map[string]float64{record.HasLeader: 1, record.DiskFree: 1e9}}
		require.Equal(t, c.mustName, slices.Contains(inspected(t, c.items, "abc", probes).broken(false), doctorNamesFault), c)
		require.NotContains(t, inspected(t, c.items, "abc", probes, record.Advice{Severity: "warning", Subject: "c"}).broken(false), doctorNamesFault, c)
	}
}

func TestDoctorNeedsACauseForASickMemberOrACutLink(t *testing.T) {
	for _, c := range []struct {
		items, check string
		hasCause     bool
	}{
		{"slow-disk@c:2s-16s", "sick", true},
		{"slow-disk@b:2s-16s", "sick", false},
		{"sync=300ms", "sick", false},
		{"cut@ac:2s-16s", "cut-link", true},
		{"isolate@a:2s-16s", "cut-link", true},
		{"cut@ab:2s-16s", "cut-link", false},
		{"cut@ac:1s-3s", "cut-link", false},
		{"hung-disk@c:2s-16s", "cut-link", false},
	} {
		both := inspected(t, c.items, "abc", record.Probes{}, record.Advice{Severity: "warning", Check: c.check, Subject: "c"})
		require.Equal(t, c.hasCause, !slices.Contains(both.broken(false), doctorBlamesRight), c)
	}
}

func TestAReactionNeedsAnEarlierFaultOfItsKindAtItsMember(t *testing.T) {
	for _, c := range []struct {
		items                 string
		blamesLinks, hasCause bool
	}{
		{"slow-disk@c:2s-9s", false, true},
		{"slow-disk@c:2s-9s", true, false},
		{"slow-disk@c:12s-16s", false, false},
		{"slow-disk@b:2s-16s", false, false},
		{"cut@ac:2s-16s", true, true},
		{"cut@ac:2s-16s", false, false},
		{"kill@c:2s-9s", true, false},
	} {
		both := twins(t, c.items)
		both.Ours.Stalls = []record.Span{span(0, 24)}
		both.Ours.Reactions = []record.Reaction{{Member: "c", Time: 10 * time.Second, BlamesLinks: c.blamesLinks}}
		require.Equal(t, c.hasCause, both.broken(false) == nil, c)
	}
}

func TestOnlyAHandoverAndTheFailoverOfItsSuccessorAreIntended(t *testing.T) {
	for _, c := range []struct {
		event      string
		from, to   float64
		outcome    record.Outcome
		isIntended bool
	}{
		{"rtt=200ms", 4, 5.5, record.Succeeded, true},
		{"rtt=200ms", 4, 6, record.Succeeded, false},
		{"rtt=200ms", 6, 7.5, record.Succeeded, false},
		{"rtt=2ms", 4, 5.5, record.Succeeded, false},
		{"pause@c:8s-19s", 8, 10, record.Succeeded, true},
		{"cut@bc:8s-19s", 8, 13, record.TimedOut, true},
		{"cut@bc:8s-19s", 13, 18, record.TimedOut, false},
		{"cut@bc:2s-19s", 4, 9, record.TimedOut, false},
		{"pause@c:8s-19s", 5, 7, record.Succeeded, false},
		{"pause@c:8s-19s", 8, 9, record.Refused, false},
		{"pause@b:8s-19s", 8, 10, record.Succeeded, false},
		{"clock-ahead@c:8s-19s", 8, 10, record.Succeeded, false},
	} {
		both := twins(t, "slow-disk@a:2s-19s "+c.event)
		both.Ours.Reactions = []record.Reaction{{Member: "a", Time: 4 * time.Second, Successor: "c"}}
		both.Ours.Calls = []record.Call{call(record.Write, "b", c.from, c.to, c.outcome)}
		both.Etcd.Calls = calls(record.Write, "b", record.Succeeded)
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestOnlyTheHandoverOfADamagedLeaderIsIntended(t *testing.T) {
	for _, c := range []struct {
		from, to   float64
		isIntended bool
	}{{12, 12.8, true}, {12, 14, false}, {15, 15.8, false}} {
		both := twins(t, "rtt=200ms cut@ac:2s-18s spoil@a:10s")
		both.Ours.DamageHandovers = []time.Duration{11800 * time.Millisecond}
		both.Ours.Calls = []record.Call{call(record.Write, "a", c.from, c.to, record.Succeeded)}
		both.Etcd.Calls = calls(record.Write, "a", record.Succeeded)
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestAnEventIsNotLateBecauseItsWriteWasForwarded(t *testing.T) {
	const quick, slow = 10 * time.Millisecond, 600 * time.Millisecond
	for _, c := range []struct {
		ourWrite, etcdsWrite time.Duration
		wait                 float64
		isLate               bool
	}{{quick, slow, 0.6, false}, {quick, slow, 2, true}, {slow, slow, 0.6, true}, {slow, quick, 0.4, false}} {
		ours, etcds := call("event", "a", 10, 10+c.wait, record.Succeeded), call("event", "a", 10, 10, record.Succeeded)
		ours.WriteTime, etcds.WriteTime = c.ourWrite, c.etcdsWrite
		both := twins(t, "slow-disk@a:2s-19s")
		both.Ours.Calls, both.Etcd.Calls = []record.Call{ours}, []record.Call{etcds}
		require.Equal(t, c.isLate, both.broken(true) != nil, c)
	}
}

func TestAnEventIsNotComparedIfItsWriteFailsOnEtcd(t *testing.T) {
	for _, c := range []struct {
		etcdsWrite record.Call
		isLate     bool
	}{
		{call("put", "b", 5, 10, record.TimedOut), false},
		{call("put", "b", 5, 7, record.Succeeded), true},
		{call("put", "b", 7, 12, record.TimedOut), true},
		{call("put", "a", 5, 10, record.TimedOut), true},
		{call("list", "b", 5, 10, record.TimedOut), true},
	} {
		ours := call("event", "b", 6.8, 20, record.Succeeded)
		ours.WriteTime = 1800 * time.Millisecond
		both := twins(t, "cut@ab:2s-16s pause@c:8s-16s")
		both.Ours.Calls, both.Etcd.Calls = []record.Call{ours}, []record.Call{c.etcdsWrite, call("event", "b", 19, 20, record.Succeeded)}
		require.Equal(t, c.isLate, both.broken(true) != nil, c)
	}
}

func TestAClusterThatServesHasAStatusAndMetrics(t *testing.T) {
	both := inspected(t, "members=3", "abc", record.Probes{Ready: true, Serving: true, Metrics: map[string]float64{record.HasLeader: 1}})
	both.Ours.Inspections[0].Status = nil
	require.Equal(t, []Rule{statusAnswers, metricsExist}, both.broken(false))
}

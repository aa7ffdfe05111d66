package verdict

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

func span(from, to float64) record.Span {
	return record.Span{From: time.Duration(from * float64(time.Second)), To: time.Duration(to * float64(time.Second))}
}

// twins returns records in which the events of a day have happened on time, and nothing else.
func twins(t *testing.T, items string) *Twins {
	d, err := day.Parse(0, strings.Fields(items))
	require.NoError(t, err)
	both := &Twins{Day: d, Ours: record.Record{FoundDamage: d.Hit(damages...)}}
	for _, e := range d.Events {
		f := record.Fault{Kind: e.Kind, At: e.At, Span: record.Span{From: e.From, To: e.To}}
		if e.From == e.To {
			f.To = time.Hour
		}
		both.Ours.Faults, both.Etcd.Faults = append(both.Ours.Faults, f), append(both.Etcd.Faults, f)
	}
	return both
}

// call returns a call of the witness.
func call(name, at string, from, to float64, outcome record.Outcome) record.Call {
	return record.Call{Client: record.Witness, Name: name, At: at, Span: span(from, to), Outcome: outcome}
}

// calls returns one quick call for each second of the day.
func calls(name, at string, outcome record.Outcome) (all []record.Call) {
	for second := range day.Length / time.Second {
		all = append(all, call(name, at, float64(second), float64(second)+0.1, outcome))
	}
	return all
}

// broken returns the rules of the new findings.
func (t *Twins) broken(comparesTimes bool) (rules []Rule) {
	for _, f := range t.Judge(comparesTimes).New {
		rules = append(rules, f.Rule)
	}
	return rules
}

func TestACallIsComparedWithEtcdsCallsNearby(t *testing.T) {
	const ok, refused, late = record.Succeeded, record.Refused, record.TimedOut
	write := func(from, to float64, outcome record.Outcome) record.Call {
		return call(record.Write, "a", from, to, outcome)
	}
	for name, c := range map[string]struct {
		ours, etcd          record.Call
		withTimes, withNone []Rule
	}{
		"at the limit":              {write(10, 12.4, ok), write(10, 11, ok), nil, nil},
		"beyond the limit":          {write(10, 12.6, ok), write(10, 11, ok), []Rule{inTime}, nil},
		"refused":                   {write(10, 10, refused), write(10, 14, ok), []Rule{succeeds}, []Rule{succeeds}},
		"refused by both":           {write(10, 10, refused), write(12, 12, refused), nil, nil},
		"timeout next to a slow":    {write(10, 15, late), write(10, 14, ok), nil, nil},
		"timeout next to a fair":    {write(10, 15, late), write(10, 11, ok), []Rule{inTime}, nil},
		"timeout next to a quick":   {write(10, 15, late), write(10, 10.1, ok), []Rule{inTime}, []Rule{succeeds}},
		"stuck until the end":       {write(10, 24, record.Unfinished), write(10, 10.1, ok), []Rule{inTime}, []Rule{succeeds}},
		"cut short by the end":      {write(23.9, 24, record.Unfinished), write(23, 23.1, ok), nil, nil},
		"etcd at another time":      {write(10, 10, refused), write(2, 2.1, ok), nil, nil},
		"etcd at another member":    {write(10, 10, refused), call(record.Write, "b", 10, 10.1, ok), nil, nil},
		"etcd with another request": {write(10, 10, refused), call(record.Read, "a", 10, 10.1, ok), nil, nil},
	} {
		both := twins(t, "")
		both.Ours.Calls, both.Etcd.Calls = []record.Call{c.ours}, []record.Call{c.etcd}
		require.Equal(t, c.withTimes, both.broken(true), name)
		require.Equal(t, c.withNone, both.broken(false), name)
	}
}

func TestACutLinkIsComparedOnlyWhileBothEndsRunInEtcdsTwin(t *testing.T) {
	for name, c := range map[string]struct {
		etcd, crashed string
		at            time.Duration
		expected      []Rule
	}{
		"the other end has crashed":  {"e", "a", 9 * time.Second, nil},
		"it crashes later":           {"e", "a", 20 * time.Second, []Rule{succeeds}},
		"a third member has crashed": {"e", "b", 9 * time.Second, []Rule{succeeds}},
		"the member could forward":   {"d", "a", 9 * time.Second, []Rule{succeeds}},
	} {
		both := twins(t, "members=5 cut@ae:6s-17s etcd="+c.etcd)
		both.Etcd.Calls, both.Etcd.Exits = calls(record.Write, "e", record.Succeeded), []record.Exit{{Member: c.crashed, Time: c.at}}
		both.Ours.Calls = []record.Call{call(record.Write, "e", 11, 16, record.TimedOut)}
		require.Equal(t, c.expected, both.broken(false), name)
	}
}

func TestAStreamIsComparedUnlessItsClientHasChosenEtcd(t *testing.T) {
	for _, c := range []struct {
		at, server string
		expected   []Rule
	}{{"", "c", nil}, {"", "b", []Rule{succeeds}}, {"", "", []Rule{succeeds}}, {"c", "c", []Rule{succeeds}}} {
		both := twins(t, "etcd=ac")
		both.Etcd.Calls = []record.Call{{Name: record.KeepLeases, At: c.at, Span: span(24, 24), Outcome: record.Succeeded, Lasting: true}}
		both.Ours.Calls = []record.Call{{Name: record.KeepLeases, At: c.at, Server: c.server, Span: span(7, 7), Outcome: record.Refused, Lasting: true}}
		require.Equal(t, c.expected, both.broken(false), c)
	}
}

func TestExpiredLeasesExcuseOnlyLaterWaitsAtEtcd(t *testing.T) {
	for _, c := range []struct {
		items, at string
		lost      float64
		expected  []Rule
	}{
		{"etcd=b sync=50ms", "b", 12, nil}, {"etcd=b sync=50ms", "", 12, nil}, {"etcd=b sync=50ms", "a", 12, []Rule{inTime}},
		{"etcd=b sync=50ms", "b", 23, []Rule{inTime}}, {"etcd=b sync=2ms", "b", 12, []Rule{inTime}}, {"sync=50ms", "", 12, []Rule{inTime}},
	} {
		both := twins(t, c.items)
		both.Etcd.Calls = calls(record.Read, c.at, record.Succeeded)
		both.Ours.Calls = []record.Call{call(record.KeepLeases, "", c.lost, c.lost, record.Refused), call(record.Read, c.at, 20, 22, record.Succeeded)}
		require.Equal(t, c.expected, both.broken(true), c)
	}
	both := twins(t, "etcd=b sync=300ms")
	recovery := record.Call{Client: record.Operator, Name: record.Recovery, At: "b", Span: span(24, 24), Outcome: record.Succeeded}
	both.Etcd.Calls = []record.Call{recovery}
	recovery.Span, recovery.Outcome = span(24, 49), record.TimedOut
	both.Ours.Calls = []record.Call{call(record.KeepLeases, "", 12, 12, record.Refused), recovery}
	require.Equal(t, []Rule{succeeds}, both.broken(false))
}

func TestACallCountsOnlyUntilItsClientPauses(t *testing.T) {
	for _, c := range []struct {
		client   string
		from     float64
		expected []Rule
	}{{"locks:paused", 3.6, nil}, {"locks:paused", 2, []Rule{inTime}}, {"locks", 3.6, []Rule{inTime}}} {
		both := twins(t, c.client)
		both.Etcd.Calls = []record.Call{{Client: "locks", Name: "raise", Span: span(3.3, 3.9), Outcome: record.Succeeded}}
		both.Ours.Calls = []record.Call{{Client: "locks", Name: "raise", Span: span(c.from, c.from+5), Outcome: record.TimedOut}}
		require.Equal(t, c.expected, both.broken(true), c)
	}
}

func TestAFailureOfEtcdExcusesOnlyCallsNearby(t *testing.T) {
	both := twins(t, "")
	both.Etcd.Calls = append(calls(record.Read, "a", record.Succeeded), call(record.Read, "a", 4, 9, record.TimedOut))
	both.Ours.Calls = []record.Call{call(record.Read, "a", 11, 11, record.Refused)}
	require.Empty(t, both.broken(true))
	both.Ours.Calls[0].Span = span(13, 13)
	require.Equal(t, []Rule{succeeds}, both.broken(true))
}

func TestStallsOfTheMachineExcuseTimesButNoRefusals(t *testing.T) {
	both := twins(t, "")
	both.Etcd.Calls = calls(record.Read, "a", record.Succeeded)
	both.Ours.Calls, both.Ours.Stalls = []record.Call{call(record.Read, "a", 10, 12, record.Succeeded)}, []record.Span{span(9, 10.3)}
	require.Empty(t, both.broken(true))
	require.Equal(t, notice, both.Judge(true).Busy)
	both.Ours.Calls[0].Outcome = record.Refused
	require.Equal(t, []Rule{succeeds}, both.broken(true))
}

func TestOnlyAMissingMemberOfEtcdExcusesOthersThatDoNotReturn(t *testing.T) {
	for missing, rules := range map[string][]Rule{"b": {keeps(record.Whole), healsItself}, "a": nil, "ab": nil} {
		both := twins(t, "etcd=a")
		for _, member := range day.Each(missing) {
			both.Ours.Calls = append(both.Ours.Calls, call(record.Recovery, member, 24, 49, record.TimedOut))
			both.Ours.Breaches = append(both.Ours.Breaches, record.Breach{Promise: record.Whole, Member: member})
		}
		require.Equal(t, rules, both.broken(false), missing)
	}
}

func TestAWitnessThatMayWaitForItsSignInProvesNothingAboutProbes(t *testing.T) {
	for items, rules := range map[string][]Rule{"users": {probesFail}, "kill@b:1s-2s": {probesFail}, "users kill@b:1s-2s": nil} {
		both := twins(t, items)
		both.Ours.Calls = calls(record.Read, "b", record.TimedOut)
		both.Ours.Inspections = []record.Inspection{{Span: span(11, 12), Doctor: &record.Doctor{}, Probes: map[string]record.Probes{"b": {Ready: true}}}}
		require.Equal(t, rules, both.broken(false), items)
	}
}

func TestAMemberMayEndOnlyForACauseThatFitsItsEvents(t *testing.T) {
	const emptied = "member 7 has already been bootstrapped"
	for _, c := range []struct {
		items string
		exit  record.Exit
		rules []Rule
	}{
		{"", record.Exit{Log: "fatal"}, []Rule{staysUp}},
		{"wipe@a:4s", record.Exit{Log: emptied}, nil},
		{"wipe@b:4s", record.Exit{Log: emptied}, []Rule{staysUp}},
		{"wipe@a:12s", record.Exit{Log: emptied}, []Rule{staysUp}},
		{"auto-join wipe@a:4s", record.Exit{Log: emptied}, []Rule{staysUp}},
		{"rot@a:4s", record.Exit{Log: emptied}, []Rule{staysUp}},
		{"wipe@a:4s", record.Exit{Log: "fatal"}, []Rule{staysUp}},
		{"delete-log@a:4s", record.Exit{Log: "fatal: the log cannot be written"}, []Rule{staysUp}},
		{"spoil@a:4s", record.Exit{Log: "so it needs a new id"}, nil},
		{"spoil@a:4s", record.Exit{Log: "so its disk is bad"}, []Rule{staysUp}},
		{"members=1 rot@a:4s", record.Exit{Log: "stanchion util recover"}, nil},
		{"rot@a:4s", record.Exit{Log: "stanchion util recover"}, []Rule{staysUp}},
		{"replace@a:4s", record.Exit{Log: "cannot fetch cluster info"}, nil},
		{"rot@a:4s", record.Exit{Log: "removed from the cluster"}, []Rule{staysUp}},
		{"late-mount@a:1s-9s", record.Exit{Log: "fatal"}, nil},
		{"late-mount@a:1s-2s", record.Exit{Log: "fatal"}, []Rule{staysUp}},
		{"late-mount@a:1s-2s", record.Exit{Log: "a volume covers the files"}, nil},
		{"wipe@a:4s", record.Exit{Log: "thread panicked at log.rs"}, []Rule{noPanic}},
		{"full-disk@a:4s-14s", record.Exit{Log: "No space left on device"}, nil},
		{"full-disk@a:4s-14s", record.Exit{Log: "fatal"}, []Rule{staysUp}},
		{"full-disk@a:4s-9s", record.Exit{Crashed: true, Log: "the disk has space again"}, []Rule{noPanic}},
		{"late-mount@a:1s-9s", record.Exit{Crashed: true}, []Rule{noPanic}},
		{"256MiB", record.Exit{OutOfMemory: true}, []Rule{withinMemory}},
		{"256MiB etcd=a", record.Exit{OutOfMemory: true}, nil},
	} {
		both := twins(t, c.items)
		c.exit.Member, c.exit.Time = "a", 10*time.Second
		both.Ours.Exits = []record.Exit{c.exit}
		require.Equal(t, c.rules, both.broken(false), c)
	}
}

func TestAFaultMustBeReportedAfterTheTimeOfNotice(t *testing.T) {
	both := twins(t, "isolate@b:4s-16s")
	green := record.Inspection{
		Span: span(9, 10), Status: &record.Status{AcceptsWrites: true, MayFail: 1}, Doctor: &record.Doctor{},
		Probes: map[string]record.Probes{"b": {Ready: true, Metrics: map[string]float64{record.HasLeader: 1}}},
	}
	both.Ours.Calls = append(calls(record.Read, "b", record.Succeeded)[:4], calls(record.Read, "b", record.TimedOut)[4:]...)
	both.Ours.Inspections = []record.Inspection{green}
	require.Empty(t, both.broken(false))

	both.Ours.Inspections[0].Span = span(11, 12)
	require.Equal(t, []Rule{statusCountsRight, doctorNamesFault, probesFail, metricsShowFault}, both.broken(false))

	both.Ours.Inspections[0] = record.Inspection{
		Span: span(11, 12), Status: &record.Status{AcceptsWrites: true}, Probes: map[string]record.Probes{"b": {}},
		Doctor: &record.Doctor{Findings: []record.Advice{{Severity: "error", Check: "no-leader", Subject: "b"}}},
	}
	require.Empty(t, both.broken(false))
}

func TestASoundClusterMustNotBeBlamed(t *testing.T) {
	both := twins(t, "")
	both.Ours.Calls = append(calls(record.Read, "a", record.Succeeded), calls(record.Write, "a", record.Succeeded)...)
	both.Ours.Inspections = []record.Inspection{{
		Span: span(11, 12), Status: &record.Status{}, Probes: map[string]record.Probes{"a": {Serving: true}},
		Doctor: &record.Doctor{Findings: []record.Advice{{Severity: "warning", Check: "damage", Subject: "a"}}},
	}}
	require.Equal(t, []Rule{doctorBlamesRight, statusKnowsWrites, probesPass}, both.broken(false))
}

func TestARemedyMustHelpAndSpareSoundMembers(t *testing.T) {
	both := twins(t, "wipe@a:4s")
	both.Ours.Treatments = []record.Treatment{{Helped: true, Removed: "a"}}
	require.Empty(t, both.broken(false))
	both.Ours.Treatments = []record.Treatment{{Removed: "b"}}
	require.Equal(t, []Rule{remedyHelps, remedySpares}, both.broken(false))
}

func TestARepairExcusesASlowDiskOnlyIfItCouldNotKnowOfIt(t *testing.T) {
	for items, isExcused := range map[string]bool{"slow-disk@b:8s-20s rot@c:10s": true, "slow-disk@b:2s-20s rot@c:10s": false} {
		both := twins(t, items)
		both.Etcd.Calls = calls(record.Write, "a", record.Succeeded)
		both.Ours.Calls = []record.Call{call(record.Write, "a", 12, 13, record.Succeeded)}
		require.Equal(t, isExcused, len(both.broken(true)) == 0, items)
	}
}

func TestAWrongValueIsExcusedOnlyInACopyFromEtcdWithoutChecksums(t *testing.T) {
	for items, isExcused := range map[string]bool{
		"members=5 etcd=a rot@a:8s wipe@b:10s":                  true,
		"etcd=a short-log rot@a:4s kill@b:3s-6s stop@b:10s-15s": true,
		"members=5 etcd=a old-rot@a:8s wipe@b:10s":              false,
		"members=5 rot@a:8s wipe@b:10s":                         false,
		"etcd=a short-log rot@a:8s kill@b:5s-15s":               false,
		"etcd=a short-log rot@a:8s kill@c:5s-15s":               false,
		"etcd=a rot@a:8s kill@b:5s-15s":                         false,
		"etcd=c short-log rot@a:8s kill@b:5s-15s":               false,
		"short-log rot@a:8s kill@b:5s-15s":                      false,
	} {
		both := twins(t, items)
		both.Ours.Breaches = []record.Breach{{Promise: record.RightValues, Member: "b", Time: 20 * time.Second, Key: record.CanaryKey}}
		require.Equal(t, isExcused, both.broken(false) == nil, items)
		both.Ours.Breaches[0].Key = "/another"
		require.NotEmpty(t, both.broken(false), items)
	}
}

func TestAFullDiskExcusesOnlyRefusalsForSpaceWithoutAMajority(t *testing.T) {
	const noSpace = "etcdserver: mvcc: database space exceeded"
	for _, c := range []struct {
		items, err string
		isIntended bool
	}{
		{"full-disk@abc:4s-14s", noSpace, true},
		{"full-disk@a:4s-14s stop@b:4s-14s", noSpace, true},
		{"full-disk@abc:4s-14s", "EOF", false},
		{"full-disk@abc:1s-3s", noSpace, false},
		{"full-disk@a:4s-14s", noSpace, false},
		{"full-disk@a:4s-14s stop@a:4s-14s", noSpace, false},
		{"stop@b:4s-14s stop@c:4s-14s", noSpace, false},
	} {
		both := twins(t, c.items)
		both.Etcd.Calls, both.Ours.Calls = calls(record.Write, "a", record.Succeeded), []record.Call{call(record.Write, "a", 10, 10, record.Refused)}
		both.Ours.Calls[0].Err = c.err
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestOnlyAMemberWithoutItsSubstituteLetsLocalReadsWait(t *testing.T) {
	for _, c := range []struct {
		items, name         string
		wasSick, isIntended bool
	}{
		{"cut@ab:2s-15s isolate@b:6s-16s", record.ReadLocally, true, true},
		{"hung-disk@b:2s-15s kill@c:6s-16s", record.ReadLocally, true, true},
		{"cut@ab:2s-15s", record.ReadLocally, true, false},
		{"isolate@b:6s-16s", record.ReadLocally, false, false},
		{"cut@ab:2s-15s isolate@b:6s-16s", record.Renew, true, false},
	} {
		both := twins(t, c.items)
		both.Etcd.Calls, both.Ours.Calls = calls(c.name, "b", record.Succeeded), []record.Call{call(c.name, "b", 8, 13, record.TimedOut)}
		if c.wasSick {
			both.Ours.Reactions = []record.Reaction{{Member: "b", Time: 5 * time.Second, BlamesLinks: strings.HasPrefix(c.items, "cut")}}
		}
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestALostLogExcusesOnlyItsMemberAndOnlyWithoutAutoJoin(t *testing.T) {
	const lost = "this member has lost its log"
	for _, c := range []struct {
		items, at, log string
		isIntended     bool
	}{
		{"rollback@b:4s", "b", lost, true},
		{"rollback@b:4s", "a", lost, false},
		{"rollback@b:4s", "b", "fatal", false},
		{"rollback@b:12s", "b", lost, false},
		{"replace@b:4s", "b", lost, false},
		{"auto-join rollback@b:4s", "b", lost, false},
	} {
		both := twins(t, c.items)
		both.Etcd.Calls, both.Ours.Calls = calls(record.Write, c.at, record.Succeeded), []record.Call{call(record.Write, c.at, 10, 10, record.Refused)}
		both.Ours.Exits = []record.Exit{{Member: "b", Time: 14 * time.Second, Log: c.log}}
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestDamageExcusesOnlyItsRowsAndARepairThatTheQuorumAllows(t *testing.T) {
	const row = "etcdserver: the database is damaged"
	for _, c := range []struct {
		items, at, err string
		isIntended     bool
	}{
		{"members=1 rot@a:8s", "a", row, true},
		{"members=1 rot@a:12s", "a", row, false},
		{"members=1 rot@a:8s", "a", "EOF", false},
		{"rot@a:8s", "b", row, false},
		{"rot@a:8s", "a", "EOF", true},
		{"rot@a:8s", "c", "EOF", false},
		{"rot@a:8s", "", "EOF", false},
		{"rot@a:8s stop@b:4s-14s", "a", "EOF", false},
		{"rot@a:8s stop@b:4s-14s", "c", "EOF", false},
		{"rot@a:8s stop@b:9s-14s", "c", "EOF", true},
		{"rot@a:1s stop@b:2s-14s", "c", "EOF", false},
		{"members=5 rot@a:8s stop@b:9s-14s", "c", "EOF", false},
		{"backup standby rot@s:8s", "", "EOF", false},
	} {
		both := twins(t, c.items)
		both.Etcd.Calls, both.Ours.Calls = calls(record.Read, c.at, record.Succeeded), []record.Call{call(record.Read, c.at, 10, 10, record.Refused)}
		both.Ours.Calls[0].Err = c.err
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestDamageThatIsNeverFoundExcusesNothing(t *testing.T) {
	both := twins(t, "old-rot@a:8s")
	both.Etcd.Calls, both.Ours.Calls = calls(record.Read, "a", record.Succeeded), []record.Call{call(record.Read, "a", 10, 10, record.Refused)}
	require.Empty(t, both.broken(true))
	both.Ours.FoundDamage = ""
	require.Equal(t, []Rule{succeeds}, both.broken(true))
}

func TestARepairExcusesNothingLongAfterItsEnd(t *testing.T) {
	both := twins(t, "rot@a:4s")
	both.Etcd.Calls = calls(record.Read, "a", record.Succeeded)
	both.Ours.Calls = []record.Call{call(record.Read, "a", 7, 7, record.Succeeded), call(record.Read, "a", 16, 16, record.Refused)}
	require.Empty(t, both.broken(true))
	both.Ours.Repaired = map[string]time.Duration{"a": 6 * time.Second}
	require.Equal(t, []Rule{succeeds}, both.broken(true))
}

func TestARepairExcusesCallsForALimitedTimeAfterTheDamageIsFound(t *testing.T) {
	for _, c := range []struct {
		items         string
		found, second float64
		isIntended    bool
	}{
		{"rot@a:4s", 4, 18, true},
		{"rot@a:4s", 4, 20, false},
		{"old-rot@a:4s", 12, 10, false},
		{"old-rot@a:4s", 12, 20, true},
		{"rot@a:4s stop@b:3s-12s", 4, 20, true},
	} {
		both := twins(t, c.items)
		both.Ours.FoundAt = map[string]time.Duration{"a": span(0, c.found).To}
		both.Etcd.Calls = calls(record.Read, "a", record.Succeeded)
		both.Ours.Calls = []record.Call{call(record.Read, "a", c.second, c.second, record.Refused)}
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestOnlyAPendingRepairExcusesACall(t *testing.T) {
	const row, refused, late = "etcdserver: the database is damaged", record.Refused, record.TimedOut
	for name, c := range map[string]struct {
		items, at, err     string
		repaired, from, to float64
		outcome            record.Outcome
		isIntended         bool
	}{
		"a row, at any member":       {"rot@a:4s", "", row, 0, 10, 10, refused, true},
		"a row after the repair":     {"rot@a:4s", "", row, 6, 10, 10, refused, false},
		"a row without a repair":     {"rot@a:4s", "a", row, 0, 23, 23, refused, false},
		"a row without a majority":   {"rot@a:4s stop@b:2s-19s", "a", row, 0, 23, 23, refused, true},
		"a wait for the repair":      {"rot@a:4s", "a", "", 6, 5, 10, late, true},
		"a wait beyond the repair":   {"rot@a:4s", "a", "", 6, 5, 49, late, false},
		"next to a hung database":    {"hung-db@b:2s-19s rot@a:4s", "a", "", 6, 5, 7, record.Succeeded, true},
		"elsewhere, next to that":    {"hung-db@b:2s-19s rot@a:4s", "c", "", 0, 10, 15, late, false},
		"a row next to a slow peer":  {"slow-disk@b:2s-19s rot@a:4s", "a", row, 0, 23, 23, refused, true},
		"a row without a donor":      {"etcd=bc rot@a:4s", "a", row, 0, 23, 23, refused, true},
		"next to a hung disk":        {"hung-disk@b:2s-19s rot@a:4s", "a", "", 6, 5, 10, late, false},
		"a wait for a slow disk":     {"rot@a:4s slow-disk@b:2s-19s", "c", "", 0, 10, 12, record.Succeeded, true},
		"a timeout next to that one": {"rot@a:4s slow-disk@b:2s-19s", "c", "", 0, 10, 15, late, false},
		"a row with one donor":       {"etcd=c rot@a:4s", "a", row, 0, 23, 23, refused, false},
		"a refusal next to that one": {"rot@a:4s slow-disk@b:2s-19s", "c", "permission denied", 0, 10, 10, refused, false},
	} {
		both := twins(t, c.items)
		both.Etcd.Calls = calls(record.Write, c.at, record.Succeeded)
		both.Ours.Calls = []record.Call{call(record.Write, c.at, c.from, c.to, c.outcome), call(record.Read, "a", 7, 7, record.Succeeded)}
		both.Ours.Calls[0].Err = c.err
		if c.repaired > 0 {
			both.Ours.Repaired = map[string]time.Duration{"a": span(0, c.repaired).To}
		}
		require.Equal(t, c.isIntended, both.broken(true) == nil, name)
	}
}

func TestDeletedFilesMustBeReportedWithoutTheScrubber(t *testing.T) {
	both := twins(t, "delete-log@b:4s")
	both.Ours.Inspections = []record.Inspection{{Span: span(11, 12), Doctor: &record.Doctor{}}}
	require.Equal(t, []Rule{doctorNamesFault}, both.broken(false))
}

func TestALateStopOfEtcdExcusesOnlyTheLossOfAMajority(t *testing.T) {
	for _, c := range []struct {
		items        string
		late, second float64
		isIntended   bool
	}{
		{"stop@c:3s-16s stop@a:6s-15s", 7, 11, true},
		{"stop@c:3s-16s kill@a:6s-15s", 7, 11, true},
		{"stop@c:3s-16s stop@a:6s-15s", 0, 11, false},
		{"stop@c:3s-16s stop@a:6s-15s", 7, 5, false},
		{"stop@c:3s-16s stop@a:6s-15s", 7, 20, false},
		{"stop@c:3s-16s", 7, 8, false},
		{"replace@a:7s pause@c:8s-13s", 0, 11, true},
		{"replace@a:7s", 0, 11, false},
		{"members=5 stop@c:3s-16s stop@a:6s-15s", 7, 11, false},
	} {
		both := twins(t, c.items)
		for i, f := range both.Etcd.Faults {
			if f.Kind == day.Stop {
				both.Etcd.Faults[i].From += span(0, c.late).To
			}
		}
		both.Etcd.Calls = calls(record.Write, "b", record.Succeeded)
		both.Ours.Calls = []record.Call{call(record.Write, "b", c.second, c.second, record.Refused)}
		require.Equal(t, c.isIntended, both.broken(true) == nil, c)
	}
}

func TestAMemberMustReportTheLossOfItsLeaderOnlyUntilItStops(t *testing.T) {
	for event, rules := range map[string][]Rule{
		"rolling-restart@abc:10s": nil, "stop@a:10s-14s": nil, "stop@b:10s-14s": {inTime}, "stop@a:1s-3s": {inTime}, "stop@a:16s-18s": {inTime},
	} {
		both := twins(t, "isolate@a:7s-16s "+event)
		both.Ours.Calls = []record.Call{call(record.LearnLoss, "a", 7, 24, record.Unfinished)}
		both.Etcd.Calls = []record.Call{call(record.LearnLoss, "a", 7, 11, record.Succeeded)}
		require.Equal(t, rules, both.broken(true), event)
	}
}

func TestAFindingMustRepeatUnlessItsRuleIsCertain(t *testing.T) {
	slow, otherSlow, panics := Finding{Rule: inTime, Subject: "put"}, Finding{Rule: inTime, Subject: "get"}, Finding{Rule: noPanic}
	for name, c := range map[string]struct {
		first     Finding
		plays     [][]Finding
		confirmed bool
	}{
		"twice in a row":     {slow, [][]Finding{{otherSlow, slow}}, true},
		"first and last":     {slow, [][]Finding{nil, nil, {slow}}, true},
		"once":               {slow, [][]Finding{nil, nil, nil}, false},
		"another call once":  {slow, [][]Finding{{otherSlow}, nil, nil}, false},
		"another call twice": {slow, [][]Finding{{otherSlow}, nil, {otherSlow}}, true},
		"an exit":            {Finding{Rule: staysUp}, nil, true},
		"no memory":          {Finding{Rule: withinMemory}, nil, true},
		"a lost member":      {Finding{Rule: keeps(record.Whole)}, nil, true},
		"a panic":            {panics, nil, true},
		"a later panic":      {slow, [][]Finding{{panics}}, true},
		"unequal data":       {Finding{Rule: keeps(record.EqualData)}, nil, true},
	} {
		confirmed := Confirm([]Finding{c.first}, 3, func([]Finding) (found []Finding) {
			found, c.plays = c.plays[0], c.plays[1:]
			return found
		})
		require.Equal(t, c.confirmed, len(confirmed) == 1, name)
		require.Empty(t, c.plays, name)
	}
}

func TestTheManualListsTheIntendedDifferences(t *testing.T) {
	table := "| case | reason |\n|---|---|\n"
	for _, d := range Intended {
		table += fmt.Sprintf("| %s | %s |\n", d.Case, d.Reason)
	}
	page, err := os.ReadFile("../../../../../docs/compatibility.md")
	require.NoError(t, err)
	require.True(t, strings.Contains(string(page), "\n\n"+table+"\n"), "docs/compatibility.md must have this table:\n\n%s", table)
}

func TestCrashesAndWrongExitCodesCount(t *testing.T) {
	both := twins(t, "")
	both.Ours.Exits, both.Ours.WrongExitCodes = []record.Exit{{Member: "a", Crashed: true}}, []string{"status"}
	require.Equal(t, []Rule{noPanic, exitCodeFits}, both.broken(false))
}

func TestLivezAndHealthAreJudged(t *testing.T) {
	for path, needsQuorum := range map[string]bool{"/livez": false, "/health": true} {
		probes := soundProbes()
		probes.Paths = map[string]bool{path: false}
		require.Equal(t, []Rule{probesPass}, inspected(t, "", "abc", probes).broken(false))
		probes.Ready, probes.Paths[path] = false, true
		require.Equal(t, needsQuorum, inspected(t, "", "", probes).broken(false) != nil, path)
	}
}

func TestATimeoutNextToAHungDiskCountsUnlessEtcdWaitsToo(t *testing.T) {
	for etcdsEnd, rules := range map[float64][]Rule{10.1: {inTime}, 16: nil} {
		both := twins(t, "hung-disk@b:2s-16s")
		ours := call(record.Write, "b", 10, 15, record.TimedOut)
		ours.Err = "etcdserver: request timed out"
		both.Ours.Calls, both.Etcd.Calls = []record.Call{ours}, []record.Call{call(record.Write, "b", 10, etcdsEnd, record.Succeeded)}
		require.Equal(t, rules, both.broken(true), etcdsEnd)
	}
}

func TestARestoreKeepsOnlyAnAlarmThatHadACause(t *testing.T) {
	for full, rules := range map[string][]Rule{"c": {succeeds}, "abc": nil} {
		both := twins(t, "restore@abc:7s full-disk@"+full+":4s-13s")
		ours := call(record.Write, "a", 22, 22, record.Refused)
		ours.Err = "database space exceeded"
		both.Ours.Calls, both.Etcd.Calls = []record.Call{ours}, calls(record.Write, "a", record.Succeeded)
		require.Equal(t, rules, both.broken(true), full)
	}
}

func TestTheAlarmOfAWipedMemberStaysUnlessItJoinsAgain(t *testing.T) {
	for setting, rules := range map[string][]Rule{"scrub": nil, "auto-join": {succeeds}} {
		both := twins(t, setting+" full-disk@abc:4s-13s wipe@b:7s")
		ours := call(record.Write, "a", 22, 22, record.Refused)
		ours.Err = "database space exceeded"
		both.Ours.Calls, both.Etcd.Calls = []record.Call{ours}, calls(record.Write, "a", record.Succeeded)
		require.Equal(t, rules, both.broken(true), setting)
	}
}

func TestCallsMayWaitForASecondJoin(t *testing.T) {
	for place, rules := range map[string][]Rule{"auto-join rtt=200ms": nil, "rtt=200ms": {inTime}} {
		both := twins(t, place+" late-mount@b:3s-13s")
		both.Ours.Calls = []record.Call{call(record.Read, "b", 21, 26, record.TimedOut)}
		both.Etcd.Calls = calls(record.Read, "b", record.Succeeded)
		require.Equal(t, rules, both.broken(true), place)
	}
}

func TestDifferentDataWithoutDamageFailsAtOnce(t *testing.T) {
	for items, rules := range map[string][]Rule{"auto-join late-mount@b:4s-18s": {keeps(record.EqualData)}, "rot@b:4s": nil} {
		both := twins(t, items)
		both.Ours.Treatments = []record.Treatment{{Advice: record.Advice{Check: "data", Fact: "their data differs"}, Helped: true}}
		require.Equal(t, rules, both.broken(true), items)
	}
}

func TestDamageWithoutACauseFailsAtOnce(t *testing.T) {
	for items, rules := range map[string][]Rule{"kill@b:4s-14s": {keepsFiles}, "rot@b:4s": nil, "late-mount@b:4s-14s": nil} {
		both := twins(t, items)
		both.Ours.FoundDamage = "b"
		require.Equal(t, rules, both.broken(true), items)
	}
}

func TestDamageExplainsOnlyThatOfMembersThatItCanReach(t *testing.T) {
	for items, isReached := range map[string]bool{
		"rot@a:8s":                          false,
		"rot@a:8s kill@c:4s-14s":            false,
		"rot@a:8s kill@b:4s-14s":            true,
		"rot@a:12s kill@b:1s-3s":            false,
		"short-log rot@a:8s":                true,
		"etcd=a rot@a:8s":                   true,
		"delete-log@a:8s kill@b:4s-14s":     false,
		"backup standby short-log rot@s:8s": false,
	} {
		both := twins(t, items)
		both.Ours.FoundDamage = "b"
		both.Ours.Treatments = []record.Treatment{{Advice: record.Advice{Check: "data", Subject: "b", Fact: "its data differs"}, Helped: true}}
		if isReached {
			require.Empty(t, both.broken(true), items)
		} else {
			require.Equal(t, []Rule{keeps(record.EqualData), keepsFiles}, both.broken(true), items)
		}
	}
}

func TestOnlyAnEarlierEventExplainsDamage(t *testing.T) {
	for _, items := range []string{"rot@c:8s", "short-log rot@a:8s", "rot@a:2s kill@c:8s-14s", "slow-disk@b:2s-14s wipe@a:8s", "power-cut@abc:8s"} {
		for found, rules := range map[time.Duration][]Rule{5 * time.Second: {keepsFiles}, 15 * time.Second: nil} {
			both := twins(t, items)
			both.Ours.FoundDamage, both.Ours.FoundAt = "c", map[string]time.Duration{"c": found}
			require.Equal(t, rules, both.broken(true), items)
		}
	}
}

func TestAWriteWaitsForASync(t *testing.T) {
	both := twins(t, "sync=50ms")
	both.Ours.Calls = []record.Call{call(record.Write, "a", 1, 1.06, record.Succeeded), call(record.Write, "a", 2, 2, record.Refused)}
	require.Empty(t, both.broken(false))
	both.Ours.Calls = append(both.Ours.Calls, call(record.Write, "a", 3, 3.01, record.Succeeded))
	require.Equal(t, []Rule{syncsFirst}, both.broken(false))
}

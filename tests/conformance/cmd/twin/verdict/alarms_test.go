package verdict

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/cmd/twin/record"
)

func soundProbes() record.Probes {
	return record.Probes{Ready: true, Serving: true, Metrics: map[string]float64{record.HasLeader: 1, record.DiskFree: 1e9}}
}

func warns(t *testing.T, items, serving, check, subject string) *Twins {
	return inspected(t, items, serving, soundProbes(), record.Advice{Severity: "warning", Check: check, Subject: subject})
}

func TestACalmDayExplainsNoWarning(t *testing.T) {
	const checks = `endpoint unreachable not-reached not-started no-leader second-cluster even-voters learner lag mixed-versions client-urls
		alarm data quota fragmentation heavy-client limits disk-space slow-disk sick cut-link slow-peer clocks certificate backup damage unknown`
	for _, check := range strings.Fields(checks) {
		for _, subject := range []string{"c", "cluster"} {
			both := warns(t, "backup limits", "abc", check, subject)
			for i, c := range both.Ours.Calls {
				both.Ours.Calls[i].To = c.From
			}
			require.Equal(t, []Rule{doctorBlamesRight}, both.broken(true), check)
		}
	}
}

func TestAFaultExplainsNoWarningAboutAnotherMemberThatServes(t *testing.T) {
	for subject, isFalse := range map[string]bool{"b": false, "c": true, "http://127.0.0.1:2389": false, "http://127.0.0.1:2399": true} {
		require.Equal(t, isFalse, slices.Contains(warns(t, "kill@b:2s-16s", "ac", "unreachable", subject).broken(false), doctorBlamesRight), subject)
	}
}

func TestOnlyAForgottenWriteExplainsOtherDataAtAMemberThatWasAway(t *testing.T) {
	both := warns(t, "isolate@c:3s-9s rollback@a:5s", "abc", "data", "c")
	require.Contains(t, both.broken(false), doctorBlamesRight)
	both.Ours.Breaches = []record.Breach{loss(4, 20)}
	require.NotContains(t, both.broken(false), doctorBlamesRight)
}

func TestASoundMemberLacksALeaderOnlyDuringAHandover(t *testing.T) {
	probes := soundProbes()
	probes.Metrics[record.HasLeader] = 0
	for handover, isFalse := range map[float64]bool{10.8: false, 8: true, 13: true} {
		both := inspected(t, "rot@a:7s", "abc", probes)
		both.Ours.DamageHandovers = []time.Duration{span(0, handover).To}
		require.Equal(t, isFalse, slices.Contains(both.broken(false), metricsBlameRight), handover)
	}
}

func TestABusyMachineExplainsOnlyWarningsAboutTime(t *testing.T) {
	for check, isExplained := range map[string]bool{"unreachable": true, "slow-disk": true, "cut-link": true, "damage": false, "quota": false} {
		both := warns(t, "", "abc", check, "c")
		both.Ours.Stalls = []record.Span{span(0, 24)}
		require.Equal(t, isExplained, both.broken(true) == nil, check)
	}
}

func TestStatusAndMetricsMustCallASoundClusterSound(t *testing.T) {
	c := []string{"c"}
	for rule, lies := range map[Rule][]func(*record.Inspection){
		statusBlamesRight: {
			func(i *record.Inspection) { i.Status.MayFail = 0 },
			func(i *record.Inspection) { i.Status.Failed = c },
			func(i *record.Inspection) { i.Status.NotReached = c },
			func(i *record.Inspection) { i.Status.FullDisks = c },
			func(i *record.Inspection) { i.Status.SecondCluster = c },
			func(i *record.Inspection) { i.Status.Alarms = []string{"NOSPACE"} },
			func(i *record.Inspection) { i.Status.Damage = []struct{ Member string }{{"c"}} },
			func(i *record.Inspection) { i.Status.Members = []struct{ Name, Sickness string }{{"c", "hung-log"}} },
		},
		statusCountsRight: {func(i *record.Inspection) { i.Status.MayFail = 2 }},
		statusAnswers:     {func(i *record.Inspection) { i.Final, i.Span, i.Status = true, span(30, 31), nil }},
		probesPass: {func(i *record.Inspection) {
			i.Final, i.Span, i.Probes["c"] = true, span(30, 31), record.Probes{Ready: true}
		}},
		metricsBlameRight: {func(i *record.Inspection) { i.Probes["c"].Metrics[record.HasLeader] = 0 }},
	} {
		for n, lie := range lies {
			both := inspected(t, "", "abc", soundProbes())
			require.Empty(t, both.broken(false))
			lie(&both.Ours.Inspections[0])
			require.Equal(t, []Rule{rule}, both.broken(false), n)
		}
	}
}

func TestDoctorMustNameAMemberThatRefusesItsDamagedValue(t *testing.T) {
	both := inspected(t, "rot@c:2s", "abc", soundProbes())
	require.Empty(t, both.broken(false))
	both.Ours.Calls = append(both.Ours.Calls, calls(record.ReadCanary, "c", record.Refused)...)
	require.Equal(t, []Rule{doctorNamesFault}, both.broken(false))
}

func TestAnEndpointNamesOnlyAMemberThatIsBeingReplaced(t *testing.T) {
	for items, names := range map[string]bool{"auto-join delete-log@b:2s": true, "delete-log@b:2s": false, "auto-join kill@b:2s-16s": false} {
		both := inspected(t, items, "ac", soundProbes())
		require.Contains(t, both.broken(false), doctorNamesFault, items)
		both.Ours.Inspections[0].Unlisted = "b"
		require.Equal(t, names, !slices.Contains(both.broken(false), doctorNamesFault), items)
	}
}

func TestReportsAreJudgedWhileAMemberIsDown(t *testing.T) {
	silence := record.Advice{Severity: "error", Check: "endpoint", Subject: "cluster", Fact: "no endpoint answers"}
	for rule, lie := range map[Rule]func(*record.Inspection){
		statusAnswers:     func(i *record.Inspection) { i.Status = nil },
		statusKnowsWrites: func(i *record.Inspection) { i.Status.AcceptsWrites = false },
		statusNamesFault:  func(i *record.Inspection) { i.Status.Failed = nil },
		doctorNamesFault:  func(i *record.Inspection) { i.Doctor.Findings[0] = silence },
	} {
		both := warns(t, "kill@b:2s-16s", "ac", "unreachable", "b")
		require.Empty(t, both.broken(false))
		lie(&both.Ours.Inspections[0])
		require.Equal(t, []Rule{rule}, both.broken(false))
	}
}

func TestStatusNeedsAQuorumOnlyToSignIn(t *testing.T) {
	for setting, mustAnswer := range map[string]bool{"": true, "users": false} {
		both := inspected(t, setting+" kill@a:2s-16s kill@b:2s-16s", "", record.Probes{Paths: map[string]bool{"/livez": true}})
		both.Ours.Inspections[0].Status = nil
		require.Equal(t, mustAnswer, slices.Contains(both.broken(false), statusAnswers), setting)
	}
}

func TestDoctorMustNameAWrongClockAndASlowDisk(t *testing.T) {
	for items, check := range map[string]string{"clock-ahead@b:2s-16s": "clocks", "slow-disk@b:2s-16s": "sick"} {
		require.Contains(t, inspected(t, items, "abc", soundProbes()).broken(false), doctorNamesFault)
		require.NotContains(t, warns(t, items, "abc", check, "b").broken(false), doctorNamesFault)
		require.NotContains(t, inspected(t, "etcd=ac "+items, "abc", soundProbes()).broken(false), doctorNamesFault)
	}
}

func TestASlowReportIsMentioned(t *testing.T) {
	both := warns(t, "kill@b:2s-16s", "ac", "unreachable", "b")
	require.Empty(t, both.Judge(false).Omitted)
	both.Ours.Inspections[0].Span = span(8, 23)
	require.Len(t, both.Judge(false).Omitted, 1)
}

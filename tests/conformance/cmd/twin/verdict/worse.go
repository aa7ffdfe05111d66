package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

var (
	succeeds = Rule{NeverWorse, "what succeeds on etcd succeeds", false}
	inTime   = Rule{NeverWorse, "a call takes at most twice etcd's time plus 0.5 s", false}
)

const (
	grace = 500 * time.Millisecond
	// nearby is the distance within which calls are comparable. The twins' elections and restarts differ by that much.
	nearby = 3 * time.Second
	// etcdStop is the time for which etcd waits for open streams after SIGTERM.
	etcdStop = 7 * time.Second
	// stuck is the factor between the times of the twins from which a timeout counts even if no times are compared.
	stuck = 10
	// hops is the number of processes on the way of a call. On a busy machine, each may wait as long as the judge.
	hops = 5
	// expirySyncs is the number of syncs for which a call at etcd waits while many leases expire: two for each lease before it.
	expirySyncs = 40
)

// neverWorse compares each call with the slowest one of its series that etcd has served at about the same time.
func (t Twins) neverWorse(comparesTimes bool) (findings []Finding) {
	series := map[string][]record.Call{}
	for _, call := range t.Etcd.Calls {
		series[call.Series()] = append(series[call.Series()], call)
	}
	for _, call := range t.Ours.Calls {
		slowest, isServed := slowestOf(series[call.Series()], t.surroundings(call), call.WriteTime)
		if !isServed || t.etcdFailsTheWrite(call) || t.crashHasEndedCut(call) || t.meetsEtcdByChance(call) {
			continue
		}
		if call.Name == record.LearnLoss {
			// etcd needs this time, unless another event has taken its leader earlier.
			slowest = max(slowest, 4*time.Second)
			call.Span = t.untilStop(call)
		}
		if t.meetsPause(call) {
			call.To = record.Pause.From
		}
		slowest = max(slowest, t.pendingRestart(call), t.pendingLock(call), t.pendingExpiry(call))
		f := Finding{Subject: call.Series(), Member: call.At, Span: call.Span, Call: call, Limit: 2*slowest + grace}
		f.Detail = fmt.Sprintf("the call %s after %.1f s; etcd needs %.1f s", call.Outcome, call.Length().Seconds(), slowest.Seconds())
		if call.Err != "" {
			f.Detail += ": " + call.Err
		}
		took := call.Length() - hops*t.Ours.Stalled(call.Span)
		switch {
		case call.Lasting && t.isBusy(call.Widen(notice, 0)):
			continue
		case call.Outcome == record.Refused:
			f.Rule = succeeds
		case comparesTimes && took > f.Limit:
			f.Rule = inTime
		case call.Outcome != record.Succeeded && took > stuck*slowest+grace:
			f.Rule = succeeds
		case comparesTimes && call.Outcome == record.TimedOut && took > slowest+grace && t.alwaysTimesOut(call.Series()):
			f.Rule = succeeds
		default:
			continue
		}
		findings = append(findings, f)
	}
	return findings
}

// etcdFailsTheWrite returns whether a call awaits the event of a write, while a write of that workload fails in etcd's twin.
// That twin then has no event to compare with.
func (t Twins) etcdFailsTheWrite(call record.Call) bool {
	write := record.Span{From: call.From - call.WriteTime, To: call.From}
	return call.WriteTime > 0 && slices.ContainsFunc(t.Etcd.Calls, func(c record.Call) bool {
		isWrite := strings.HasPrefix(c.Client, call.Client) && c.At == call.At && (c.Name == "put" || c.Name == "update")
		return isWrite && c.Outcome != record.Succeeded && c.Overlaps(write)
	})
}

// crashHasEndedCut returns whether a call can reach a member of etcd at a cut link whose other end has crashed only in etcd's twin.
// That twin has elected another leader, so its member is no longer cut off.
func (t Twins) crashHasEndedCut(call record.Call) bool {
	return slices.ContainsFunc(t.Ours.Faults, func(cut record.Fault) bool {
		return cut.Kind == day.Cut && cut.Overlaps(call.Span) && slices.ContainsFunc(t.Etcd.Exits, func(e record.Exit) bool {
			near := strings.Replace(cut.At, e.Member, "", 1)
			return len(near) == 1 && isIn(near, t.Day.Etcd) && (call.At == near || call.At == "") && e.Time < call.To
		})
	})
}

// meetsEtcdByChance returns whether a client with all endpoints has chosen a member of etcd for its stream. In the other twin,
// it may have chosen the leader, which renews leases much faster than the followers of etcd.
func (t Twins) meetsEtcdByChance(call record.Call) bool {
	return call.At == "" && isIn(call.Server, t.Day.Etcd)
}

// meetsPause returns whether the pause of its client begins during a call. etcd's may have ended just before that.
func (t Twins) meetsPause(call record.Call) bool {
	isPaused := func(c day.Client) bool { return c.Pace == day.Paused && string(c.Kind) == call.Client }
	return call.Covers(moment(record.Pause.From)) && slices.ContainsFunc(t.Day.Clients, isPaused)
}

// untilStop returns the part of a call before its member is told to stop. etcd keeps its watches for up to 7 s after that.
func (t Twins) untilStop(call record.Call) record.Span {
	span := call.Span
	for _, f := range t.Ours.Faults {
		if slices.Contains([]day.EventKind{day.Stop, day.Replace, day.RollingRestart}, f.Kind) && isIn(call.At, f.At) && f.Overlaps(span) {
			span.To = max(span.From, f.From)
		}
	}
	return span
}

// pendingRestart returns the time of a stop of etcd for a call during a rolling restart, if etcd's own outlasts the day.
// Its last members then have no call that shows their restart.
func (t Twins) pendingRestart(call record.Call) time.Duration {
	if isIn(call.At, t.Ours.During(call.Span, day.RollingRestart)) && t.Etcd.During(moment(day.Length), day.RollingRestart) != "" {
		return etcdStop
	}
	return 0
}

// pendingLock returns how long etcd's sessions still wait for their earlier steps when a call of the client `locks` begins.
func (t Twins) pendingLock(call record.Call) time.Duration {
	if call.Client != string(day.Locks) {
		return 0
	}
	var waits []time.Duration
	for _, c := range t.Etcd.Calls {
		if c.Client == call.Client && c.Covers(moment(call.From)) {
			waits = append(waits, c.To-call.From)
		}
	}
	if len(waits) == 0 {
		return 0
	}
	return slices.Min(waits)
}

// pendingExpiry returns how long a member of etcd can stall the call of a client after the client `leases` has lost its leases.
// They expire at another time in each twin.
func (t Twins) pendingExpiry(call record.Call) time.Duration {
	isLoss := func(c record.Call) bool {
		return c.Name == record.KeepLeases && c.Outcome == record.Refused && c.From < call.To
	}
	reachesEtcd := isIn(call.At, t.Day.Etcd) || call.At == "" && t.Day.Etcd != ""
	if reachesEtcd && call.Client != record.Operator && slices.ContainsFunc(t.Ours.Calls, isLoss) {
		return expirySyncs * t.Day.Sync
	}
	return 0
}

// alwaysTimesOut returns whether a series has several timeouts and no success. Its limit may be less than twice etcd's time.
func (t Twins) alwaysTimesOut(series string) bool {
	outcomes := map[record.Outcome]int{}
	for _, c := range t.Ours.Calls {
		if c.Series() == series {
			outcomes[c.Outcome]++
		}
	}
	return outcomes[record.Succeeded] == 0 && outcomes[record.TimedOut] >= 3
}

// isBusy returns whether the machine was so busy in a period that any member can look broken.
func (t Twins) isBusy(period record.Span) bool {
	return hops*t.Ours.Stalled(period) > period.Length()/2
}

// surroundings returns the period whose calls are comparable with one of Stanchion's twin.
func (t Twins) surroundings(call record.Call) record.Span {
	if call.Lasting || call.Client == record.Operator {
		return record.Span{To: 24 * time.Hour}
	}
	span := call.Widen(nearby, nearby)
	// Each twin goes through a runbook at its own speed.
	for _, ours := range t.Ours.Faults {
		for _, theirs := range t.Etcd.Faults {
			if ours.Kind.IsRunbook() && theirs.Kind == ours.Kind && ours.Overlaps(span) {
				span = record.Span{From: min(span.From, theirs.From), To: max(span.To, theirs.To+nearby)}
			}
		}
	}
	return span
}

// slowestOf returns the longest time of the calls in a period. It returns false if there are none, or if one has failed.
//
// An event is not late because its write was acknowledged early. So the time by which a write has exceeded `writeTime` counts too.
func slowestOf(calls []record.Call, period record.Span, writeTime time.Duration) (slowest time.Duration, isServed bool) {
	for _, call := range calls {
		// The end of the day has cut this call short before it could be called slow.
		if !call.Overlaps(period) || call.Outcome == record.Unfinished && call.From > day.Length-grace {
			continue
		}
		if call.Outcome != record.Succeeded {
			return 0, false
		}
		slowest, isServed = max(slowest, call.Length()+max(0, call.WriteTime-writeTime)), true
	}
	return slowest, isServed
}

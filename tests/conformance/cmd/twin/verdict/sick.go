package verdict

// The part of the verdict True that is about members with a bad disk or link.

import (
	"fmt"
	"slices"
	"strings"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// OnlySickReact also holds on a busy machine.
var OnlySickReact = Rule{True, "only a member with a bad disk or link is called sick or hands over", false}

// reactions finds those without a cause. The fault may have ended, because a member stays sick until it has caught up.
func (t Twins) reactions() (findings []Finding) {
	for _, r := range t.Ours.Reactions {
		causes := day.DiskFaults
		if r.BlamesLinks {
			causes = day.LinkFaults
		}
		if !isIn(r.Member, t.Ours.During(record.Span{To: r.Time}, causes...)) {
			detail := fmt.Sprintf("%s logs this, but has had none of %v", r.Member, causes)
			findings = append(findings, Finding{Rule: OnlySickReact, Subject: r.Cause, Member: r.Member, Span: moment(r.Time), Detail: detail})
		}
	}
	return findings
}

// cuts returns the links that doctor must know as cut: Stanchion runs at one end, and both ends have run all day.
func (i *inspection) cuts() []record.Fault {
	return slices.DeleteFunc(slices.Clone(i.Ours.Faults), func(f record.Fault) bool {
		return f.Kind != day.Cut || !f.Covers(i.period) || strings.Trim(f.At, i.Day.Etcd) == "" ||
			strings.ContainsAny(f.At, i.Ours.During(record.Span{To: i.To}, restarts...))
	})
}

// mayLackPeer returns whether a member may have waited for another one during the period.
func (i *inspection) mayLackPeer(member string) bool {
	absent := i.Ours.During(i.period, day.Isolate, day.Pause) + i.Ours.During(i.period, restarts...)
	hasEnded := func(e record.Exit) bool { return moment(e.Time).Overlaps(i.period) }
	restartsForRepair := func(other string) bool { return other != member && i.mayRepair(other, i.period) }
	return isIn(member, i.Ours.During(i.period, day.Cut)) || absent != "" || slices.ContainsFunc(i.Ours.Exits, hasEnded) ||
		slices.ContainsFunc(day.Each(i.Day.Members()), restartsForRepair)
}

// knowsOthersServe returns whether a voter reaches a sound majority that serves. Without a leader, one member of it is enough.
func (i *inspection) knowsOthersServe(member string) bool {
	// A member that has lost its data may be a learner.
	if isIn(member, i.Ours.During(i.period, day.Isolate)+i.Day.Destroyed()) {
		return false
	}
	unsound := member + i.Day.Destroyed() + i.Ours.During(i.period, day.Sicknesses...)
	serving := slices.DeleteFunc(day.Each(i.Day.Members()), func(other string) bool {
		return isIn(other, unsound) || i.service(other, record.Read, record.Write) != prompt
	})
	hasLeader, isKnown := i.Probes[member].Metrics[record.HasLeader]
	return len(serving) >= i.Day.Majority() || len(serving) > 0 && isKnown && hasLeader == 0
}

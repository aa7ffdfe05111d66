package verdict

// The part of the verdict True that is about false alarms.

import (
	"cmp"
	"slices"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// falseAlarms finds what doctor and status report without a cause.
func (i *inspection) falseAlarms() {
	if i.Doctor != nil {
		for _, advice := range i.Doctor.Findings {
			if advice.Severity != "note" && (!i.hasCause(advice.Check, advice.Subject) || i.isLeftOver(advice)) {
				i.find(doctorBlamesRight, advice.Check, advice.Subject, "it reports %s", advice)
			}
		}
	}
	if i.Status == nil {
		return
	}
	claims := func(check string, subjects ...string) {
		for _, subject := range subjects {
			if !i.hasCause(check, subject) {
				i.find(statusBlamesRight, check, subject, "it reports this of %s", subject)
			}
		}
	}
	claims("unreachable", i.Status.Failed...)
	claims("not-reached", i.Status.NotReached...)
	claims("disk-space", i.Status.FullDisks...)
	claims("second-cluster", i.Status.SecondCluster...)
	claims("alarm", i.Status.Alarms...)
	for _, m := range i.Status.Members {
		if m.Sickness != "" {
			claims("sick", m.Name)
		}
	}
	// A sound member also reports that another one differs from it, and then counts as damaged.
	mayDiffer := i.Day.Etcd != "" && i.destroyed() != ""
	if mayDiffer {
		return
	}
	for _, damage := range i.Status.Damage {
		claims("damage", damage.Member)
	}
	if sound := i.sound(); i.Status.MayFail < len(sound)-i.Day.Majority() {
		i.find(statusBlamesRight, "may_fail", "", "it says that %d more members may fail, although %s are sound", i.Status.MayFail, sound)
	}
}

// isLeftOver returns whether an error remains at the end. That of a remedy that has not helped has its own finding.
func (i *inspection) isLeftOver(advice record.Advice) bool {
	wasTreated := slices.ContainsFunc(i.Ours.Treatments, func(t record.Treatment) bool { return !t.Helped && t.Advice.IsLike(advice) })
	// The audit may be the first to read a damaged row, and a disk may have been full a moment ago.
	mayBeRecent := slices.Contains([]string{"damage", "data", "disk-space"}, advice.Check)
	return i.Final && !i.busy && advice.Severity == "error" && !wasTreated && !mayBeRecent
}

// hasCause returns whether the day or the load of the machine can explain a check of doctor. No day explains one that is not listed.
func (i *inspection) hasCause(check, subject string) bool {
	subject = cmp.Or(record.MemberAt(subject), subject)
	destroyed, sound := i.destroyed(), i.sound()
	isCalm, isMember := sound == i.Day.Members(), slices.Contains(day.Each(i.Day.Members()), subject)
	isSound := isCalm || isMember && isIn(subject, sound)
	// A member that was away can return with a write that the others have forgotten.
	mayDiffer := isMember && i.hasForgotten()
	switch check {
	case "damage":
		return mayDiffer || isIn(subject, destroyed+i.soFar(day.PowerCut))
	case "data":
		return mayDiffer || isIn(subject, destroyed) || subject == "cluster" && destroyed != ""
	case "disk-space":
		return isIn(subject, i.Ours.During(i.period, day.FullDisk)) || i.busy && isIn(subject, i.soFar(day.FullDisk))
	case "alarm":
		return destroyed+i.soFar(day.FullDisk) != ""
	case "sick":
		return i.busy || !i.Final && isIn(subject, i.soFar(day.Sicknesses...))
	case "cut-link":
		return i.busy || i.mayLackPeer(subject)
	case "clocks":
		return i.busy || i.Ours.During(i.period, day.ClockAhead, day.ClockBehind) != ""
	case "endpoint", "unreachable", "not-reached", "no-leader", "not-checked":
		return !isSound
	case "lag":
		// Only this client has a thousand entries in flight.
		return !isSound || i.Day.Runs(day.Leases)
	case "learner", "not-started", "even-voters", "client-urls", "second-cluster":
		return !isSound && destroyed+i.soFar(day.Restore) != ""
	case "slow-disk":
		return !i.isSwift() || isIn(subject, i.soFar(day.DiskFaults...))
	case "slow-peer":
		return !i.isSwift() || i.soFar(day.Sicknesses...)+i.soFar(restarts...) != ""
	case "backup":
		// The judge moves the leadership just before the day, and a new leader needs time to verify the archive.
		mayVerify := subject == "cluster" && !i.comparesTimes
		return i.Day.Has(day.Backup) && (mayVerify || !isCalm || len(i.Ours.Faults) > 0)
	case "mixed-versions":
		return i.Day.Etcd != ""
	case "limits":
		return i.Day.Has(day.Limits) && !isMember && len(i.Day.Clients) > 0
	case "heavy-client":
		return !isCalm || len(i.Day.Clients) > 0
	case "fragmentation":
		return i.Day.Runs(day.Uploads) || i.Day.Runs(day.Burst)
	}
	return false
}

// soFar returns the members that have had one of these faults.
func (i *inspection) soFar(kinds ...day.EventKind) string {
	return i.Ours.During(record.Span{To: i.To}, kinds...)
}

// destroyed returns the members that have lost data so far.
func (i *inspection) destroyed() string {
	return i.Ours.Hit(record.Span{To: i.To}, day.EventKind.Destroys)
}

// sound returns the members that have no fault, and have proved it by their answers.
func (i *inspection) sound() (members string) {
	// A member stays sick until it has caught up.
	suspects := i.destroyed() + i.soFar(day.Sicknesses...) + i.Ours.During(i.period, restarts...) + i.Ours.During(i.period, day.Defrag)
	for _, member := range day.Each(i.Day.Members()) {
		// The final inspection follows a read of all keys at each member.
		serves := i.Final && len(i.Ours.Treatments) == 0 || i.service(member, record.Read, record.Write) == prompt
		if serves && !i.busy && !isIn(member, suspects) {
			members += member
		}
	}
	return members
}

// isSwift returns whether nothing so far has taken as long as a sync or a round trip that doctor calls slow.
func (i *inspection) isSwift() bool {
	// Its histograms round 64 ms up to more than its limit.
	isSlow := func(c record.Call) bool {
		return c.Client == record.Witness && c.From < i.To && c.Length() > 50*time.Millisecond
	}
	return i.comparesTimes && i.Ours.Stalled(record.Span{To: i.To}) == 0 && !slices.ContainsFunc(i.Ours.Calls, isSlow)
}

package verdict

// The part of the verdict Safe that is about days which break Raft's assumptions.

import (
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// amnesias returns the periods in which a voter has dropped entries that another member may lack.
// The cluster can then elect a leader without an acknowledged write.
func (t Twins) amnesias() (periods []record.Span) {
	for _, f := range t.Ours.Faults {
		losses := []record.Span{moment(f.From)}
		if f.Kind == day.LateMount {
			// The mount hides what the member has stored until it notices the volume.
			losses = append(losses, moment(f.To).Widen(0, notice))
		}
		for _, period := range losses {
			away := t.Ours.Hit(record.Span{To: period.To + notice}, day.EventKind.Silences)
			if t.Day.Forgets(f.Kind) && strings.Trim(away, f.At) != "" {
				periods = append(periods, period)
			}
		}
	}
	return periods
}

// replication is the time after an acknowledgement in which each sound member stores the write, with fast links and disks.
const replication = 2 * time.Second

// hasStored returns whether a member must have stored a lost write by a time. After a fault, it has the time of notice to catch up.
func (t Twins) hasStored(member string, loss record.Breach, by time.Duration) bool {
	transfer := moment(loss.Written+loss.WriteTime).Widen(0, replication+2*(t.Day.RoundTrip+t.Day.Sync))
	if isIn(member, t.Ours.During(transfer, day.SlowDisk)) {
		transfer.To += replication
	}
	return anyMoment(record.Span{From: transfer.To + t.Ours.Stalled(transfer), To: by}, func(at record.Span) bool {
		return !slices.ContainsFunc(t.Ours.Faults, func(f record.Fault) bool {
			return isIn(member, f.At) && f.Overlaps(at.Widen(notice, 0)) && t.stopsEntries(f, at.To)
		})
	})
}

// stopsEntries returns whether a fault can keep entries from its members at a time. A cut needs the leader at one end.
// Under load, a member whose database hangs stops taking entries.
func (t Twins) stopsEntries(f record.Fault, at time.Duration) bool {
	if f.Kind == day.Cut && !isIn(day.FirstLeader, f.At) {
		return isIn(day.FirstLeader, t.Ours.Hit(record.Span{To: at}, func(day.EventKind) bool { return true }))
	}
	return f.Kind.Silences() && f.Kind != day.SlowDisk
}

// isForgotten returns whether a breach is the loss of a write that no member of some majority had after an amnesia.
// All members have the writes from before the day.
func (t Twins) isForgotten(b record.Breach) bool {
	forgetful := t.Ours.Hit(record.Span{To: b.Time}, t.Day.Forgets)
	return b.Promise == record.KeptWrites && b.Written > 0 && slices.ContainsFunc(t.amnesias(), func(period record.Span) bool {
		lacking := slices.DeleteFunc(day.Each(t.Day.Members()), func(member string) bool {
			return !isIn(member, forgetful) && t.hasStored(member, b, period.From)
		})
		return b.Written <= period.To && period.From <= b.Time && len(lacking) >= t.Day.Majority()
	})
}

// hasForgotten returns whether the cluster has lost such a write. Revisions mean nothing from then on.
func (t Twins) hasForgotten() bool { return slices.ContainsFunc(t.Ours.Breaches, t.isForgotten) }

// followsAmnesia returns whether a forgotten entry could explain a breach: it is that loss, or about the later history.
func (t Twins) followsAmnesia(b record.Breach) bool {
	about := b.Time
	if b.Promise == record.KeptWrites {
		about = b.Written
	}
	isLater := slices.ContainsFunc(t.amnesias(), func(period record.Span) bool { return period.From <= about })
	return t.isForgotten(b) || isLater && slices.Contains(aboutHistory, b.Promise)
}

// stranded returns the members that were away while the cluster forgot a write, and have not served since. Such a member has
// committed entries that the leader lacks, and accepts no others in their place. The same happens to etcd.
func (t Twins) stranded() (members string) {
	if !t.hasForgotten() {
		return ""
	}
	for _, c := range t.Ours.Calls {
		wasAway := func(period record.Span) bool {
			return isIn(c.At, t.Ours.Hit(period.Widen(0, notice), day.EventKind.Silences))
		}
		if isLost(c) && !isIn(c.At, t.Day.Destroyed()) && slices.ContainsFunc(t.amnesias(), wasAway) {
			members += c.At
		}
	}
	return members
}

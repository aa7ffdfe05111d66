package verdict

// The part of the verdict Safe that is about days which break Raft's assumptions.

import (
	"slices"
	"strings"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// amnesias returns the periods in which a voter has dropped entries that another member may lack.
// The cluster can then elect a leader without an acknowledged write.
func (t Twins) amnesias() (periods []record.Span) {
	for _, f := range t.Ours.Faults {
		period := moment(f.From)
		if f.Kind == day.LateMount {
			// The mount hides what the member has stored until then.
			period = f.Widen(0, notice)
		}
		away := t.Ours.Hit(record.Span{To: period.To + notice}, day.EventKind.Silences)
		if t.Day.Forgets(f.Kind) && strings.Trim(away, f.At) != "" {
			periods = append(periods, period)
		}
	}
	return periods
}

// followsAmnesia returns whether a forgotten entry could explain a breach. All members have the writes from before the day.
func (t Twins) followsAmnesia(b record.Breach) bool {
	isPreloaded := b.Promise == record.KeptWrites && b.Written == 0
	return slices.Contains(aboutHistory, b.Promise) && !isPreloaded &&
		slices.ContainsFunc(t.amnesias(), func(period record.Span) bool { return period.From <= b.Time })
}

// hasForgotten returns whether a write that was sent before an amnesia is missing after it. Revisions mean nothing from then on.
func (t Twins) hasForgotten() bool {
	return slices.ContainsFunc(t.Ours.Breaches, func(b record.Breach) bool {
		return b.Promise == record.KeptWrites && t.followsAmnesia(b) &&
			slices.ContainsFunc(t.amnesias(), func(period record.Span) bool { return b.Written <= period.To })
	})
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

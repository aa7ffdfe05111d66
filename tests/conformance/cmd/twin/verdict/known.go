package verdict

import (
	"slices"
	"strings"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// knownFault is a fault of Stanchion that is not corrected yet. The change that corrects it removes its entry.
//
// An entry must not hide other faults. It names the rule, and the event at that member and time which causes the finding.
type knownFault struct {
	behaviour string
	matches   func(Twins, Finding) bool
}

var known = []knownFault{
	// Sick members.
	{
		"gRPC's health service says SERVING at a member that cannot serve",
		func(_ Twins, f Finding) bool { return f.Rule == probesFail && f.Subject == "gRPC health" },
	},
	{
		"status and doctor take a member whose disk hangs for a sound one",
		func(t Twins, f Finding) bool {
			hung := t.Ours.During(f.Widen(notice, 0), day.HungDisk, day.HungDB)
			// Such a member does not measure its free space either.
			isAboutDisk := slices.Contains([]string{string(day.HungDisk), string(day.FullDisk), record.DiskFree}, f.Subject)
			return f.is(statusCountsRight, doctorNamesFault, metricsShowFault) && isAboutDisk && isIn(f.Member, hung) ||
				f.Rule == statusKnowsWrites && f.Subject == tooHopeful && hung != ""
		},
	},
	{
		"the member with the highest priority takes the leadership although it cannot reach a follower",
		func(t Twins, f Finding) bool {
			cut := t.during(f, day.Cut)
			return f.Rule.Verdict == NeverWorse && t.Day.Has(day.Priority) && isIn("a", cut) && f.Member != "a" &&
				(f.Member == "" || isIn(f.Member, cut))
		},
	},

	// Repair.
	{
		"a damaged member leaves for its repair although the quorum needs it",
		func(t Twins, f Finding) bool {
			damaged := t.damaged(f)
			return f.Rule.Verdict == NeverWorse && t.Day.Size > 1 && damaged != "" && t.Day.Size-len(t.away(f, damaged)) < t.Day.Majority()
		},
	},
	{
		"a damaged member refuses all its clients during its repair, also those that need no damaged row",
		func(t Twins, f Finding) bool {
			damaged := t.damaged(f)
			return f.Rule.Verdict == NeverWorse && t.Day.Size > 1 && damaged != "" && (f.Member == "" || isIn(f.Member, damaged))
		},
	},
	{
		"status and doctor do not notice that the database or the log of a running member was deleted",
		func(_ Twins, f Finding) bool {
			return f.is(statusCountsRight, doctorNamesFault) && (f.Subject == string(day.DeleteDB) || f.Subject == string(day.DeleteLog))
		},
	},
	{
		"a deleted checkpoint of the index counts as damage",
		func(t Twins, f Finding) bool {
			return f.Rule == doctorBlamesRight && strings.Contains(f.Detail, "checkpoint damaged") && isIn(f.Member, t.Day.Hit(day.DeleteCheckpoint))
		},
	},
	{
		"a standby serves a damaged value",
		func(t Twins, f Finding) bool {
			return f.is(keeps(record.RightValues), keeps(record.StandbyFollows)) && f.Member == day.StandbyName &&
				isIn(f.Member, t.during(f, day.Rot)) && strings.Contains(f.Detail, "/witness/canary")
		},
	},
	{
		"a single member without a backup has no way out of damage: doctor's remedy needs an archive, and watchers wait for the row",
		func(t Twins, f Finding) bool {
			waits := f.Rule == keeps(record.CompleteWatches) && strings.Contains(f.Detail, "is at revision 0 of")
			return t.Day.Size == 1 && !t.Day.Has(day.Backup) && t.damaged(f) != "" &&
				(waits || f.Rule == remedyHelps && f.Subject == "damage")
		},
	},

	// The origin of members and archives.
	{
		"with --auto-join, a member whose disk has gone back in time ends at each start",
		func(t Twins, f Finding) bool { return f.Rule == healsItself && isIn(f.Member, t.Day.Hit(day.Rollback)) },
	},
	{
		"a clock that is a year ahead for some seconds prunes the archive",
		func(t Twins, f Finding) bool {
			return f.Rule == keeps(record.ExactRestores) && t.Day.Hit(day.ClockAhead) != "" && strings.Contains(f.Detail, "before the day")
		},
	},
	{
		"after a clock is set back, doctor still reports the difference, or calls the backup late",
		func(t Twins, f Finding) bool {
			hasJumped := t.Ours.During(record.Span{To: f.From}, day.ClockAhead, day.ClockBehind) != ""
			return f.Rule == doctorBlamesRight && hasJumped && (f.Subject == "clocks" || strings.Contains(f.Detail, "the backup is late"))
		},
	},
	{
		"a member that catches up and then leads archives old writes with a new time",
		func(t Twins, f Finding) bool {
			wasAway := t.away(Finding{Span: record.Span{To: day.Length}}, "") != ""
			return f.Rule == keeps(record.ExactRestores) && strings.Contains(f.Detail, "the state at a time") && t.Day.Size > 1 && wasAway
		},
	},
}

// damaged returns the members whose files have changed under them at the time of a finding. The standby is no member.
func (t Twins) damaged(f Finding) string {
	return strings.ReplaceAll(t.during(f, day.Rot, day.OldRot, day.Spoil, day.DeleteDB, day.DeleteLog), day.StandbyName, "")
}

func (f Finding) is(rules ...Rule) bool { return slices.Contains(rules, f.Rule) }

// during returns the members that have one of these faults at the time of a finding, or had it shortly before.
func (t Twins) during(f Finding, kinds ...day.EventKind) string {
	return t.Ours.During(f.Widen(nearby, 0), kinds...)
}

// away returns the given members, and those that another fault keeps from voting at the time of a finding.
func (t Twins) away(f Finding, members string) string {
	for _, fault := range t.Ours.Faults {
		if fault.Kind.Silences() && fault.Kind != day.SlowDisk && fault.Overlaps(f.Widen(nearby, 0)) {
			members += fault.At
		}
	}
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(day.Each(members)))), "")
}

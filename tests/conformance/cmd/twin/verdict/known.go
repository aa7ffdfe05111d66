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
	{
		"a damaged member leaves although the majority then needs a member with a slow disk",
		func(t Twins, f Finding) bool {
			slow := t.during(f, day.SlowDisk)
			return f.Rule.Verdict == NeverWorse && slices.ContainsFunc(day.Each(t.Day.Members()), func(member string) bool {
				others := strings.ReplaceAll(slow, member, "")
				return others != "" && t.Day.Size-1-len(others) < t.Day.Majority() && t.mayRepair(member, f.Widen(notice, 0))
			})
		},
	},
	{
		"a member that gets the damaged database of a leader that runs etcd serves it, and outvotes a sound one in doctor",
		func(t Twins, f Finding) bool {
			rotten := t.Ours.During(record.Span{To: f.To}, day.Rot, day.OldRot)
			hasCopy := func(member string) bool {
				return !isIn(member, rotten) && slices.ContainsFunc(t.Ours.Faults, func(away record.Fault) bool {
					needsDatabase := away.Kind.Destroys() || t.Day.Has(day.ShortLog)
					return away.Kind.Silences() && needsDatabase && isIn(member, away.At) && away.From < f.To
				})
			}
			isOutvoted := f.Rule == remedySpares && f.Subject == "data" && slices.ContainsFunc(day.Each(t.Day.Members()), hasCopy)
			return strings.ContainsAny(rotten, t.Day.Etcd) && (f.Rule == keeps(record.RightValues) && hasCopy(f.Member) || isOutvoted)
		},
	},
}

func (f Finding) is(rules ...Rule) bool { return slices.Contains(rules, f.Rule) }

// during returns the members that have one of these faults at the time of a finding, or had it shortly before.
func (t Twins) during(f Finding, kinds ...day.EventKind) string {
	return t.Ours.During(f.Widen(nearby, 0), kinds...)
}

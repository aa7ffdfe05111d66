package verdict

import (
	"slices"
	"strings"

	"stanchion.invalid/conformance/cmd/twin/day"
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
		"a damaged member leaves although the majority then needs a member with a slow disk",
		func(t Twins, f Finding) bool {
			slow := t.during(f, day.SlowDisk)
			return f.Rule.Verdict == NeverWorse && slices.ContainsFunc(day.Each(t.Day.Members()), func(member string) bool {
				others := strings.ReplaceAll(slow, member, "")
				return others != "" && t.Day.Size-1-len(others) < t.Day.Majority() && t.mayRepair(member, f.Widen(notice, 0))
			})
		},
	},
}

// during returns the members that have one of these faults at the time of a finding, or had it shortly before.
func (t Twins) during(f Finding, kinds ...day.EventKind) string {
	return t.Ours.During(f.Widen(nearby, 0), kinds...)
}

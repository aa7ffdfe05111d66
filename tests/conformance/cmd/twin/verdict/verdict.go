// Package verdict judges the records of a day: Stanchion must be safe, never worse than etcd, and true about itself.
package verdict

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// Verdict is one of the three questions about a day.
type Verdict string

const (
	Safe       Verdict = "safe"
	NeverWorse Verdict = "never worse"
	True       Verdict = "true"
)

// Rule is something that must hold for a verdict.
type Rule struct {
	Verdict Verdict
	Text    string
	// IsCertain: one finding fails the day. Neither a busy machine nor the luck of an election excuses it.
	IsCertain bool
}

// Finding is a broken rule.
type Finding struct {
	Rule Rule
	// Subject distinguishes findings of one rule. It is the same whenever the finding repeats.
	Subject string
	// Member is the member that the finding is about, if there is one.
	Member string
	record.Span
	Detail string
	// Call is Stanchion's call in a comparison with etcd.
	Call record.Call
	// Limit is the time that the call may take.
	Limit time.Duration
}

// IsLike returns whether one finding is a repetition of the other.
func (f Finding) IsLike(other Finding) bool {
	return f.Rule == other.Rule && f.Subject == other.Subject
}

func (f Finding) String() string {
	rule := f.Rule.Text
	if f.Subject != "" {
		rule += " (" + f.Subject + ")"
	}
	return fmt.Sprintf("not %s: %s: at %.1f s, %s", f.Rule.Verdict, rule, f.From.Seconds(), strings.ReplaceAll(f.Detail, "\n", "; "))
}

// Twins has the records of a day.
type Twins struct {
	Day        day.Day
	Ours, Etcd record.Record
}

// Result has the first finding of each kind.
type Result struct {
	// New are the findings that are not intended.
	New []Finding
	// Busy is the part of the day in which the machine was too busy to judge times and reports.
	Busy time.Duration
	// Omitted tells which other checks the day has made impossible.
	Omitted []string
}

// Judge applies all rules. Without `comparesTimes`, a call that succeeds may take any time.
func (t Twins) Judge(comparesTimes bool) Result {
	var result Result
	if t.hasForgotten() {
		result.Omitted = append(result.Omitted, "the history after a voter has forgotten an acknowledged write")
	}
	if members := t.stranded(); members != "" {
		result.Omitted = append(result.Omitted, "the recovery of "+members+" with the forgotten entries, and thus hashes, leases, restores and final reports")
	}
	if t.lacksEtcdAtTheEnd() {
		result.Omitted = append(result.Omitted, "recovery, hashes, leases and final reports, because a member of etcd has not returned")
	}
	// Few faults outlast such a report and the time of notice.
	isSlow := func(i record.Inspection) bool {
		return !i.Final && i.Length() > notice && !t.isBusy(i.Widen(notice, 0))
	}
	if slices.ContainsFunc(t.Ours.Inspections, isSlow) {
		result.Omitted = append(result.Omitted, fmt.Sprint("parts of the reports for which status or doctor has needed more than ", notice))
	}
	for from := time.Duration(0); from < day.Length; from += notice {
		if t.isBusy(record.Span{From: from, To: from + notice}) {
			result.Busy += notice
		}
	}
	for _, f := range slices.Concat(t.safe(), t.neverWorse(comparesTimes), t.truthful(comparesTimes), t.reactions()) {
		if slices.ContainsFunc(Intended, func(d Difference) bool { return f.Rule.Verdict == NeverWorse && d.matches(t, f) }) {
			continue
		}
		if !slices.ContainsFunc(result.New, f.IsLike) {
			result.New = append(result.New, f)
		}
	}
	return result
}

// Confirm returns the findings that count. `again` plays the day once more for the given findings, and returns all new ones.
//
// The findings of certain rules count at once, in any play. Others must appear in two plays, because the twins differ by chance too.
func Confirm(findings []Finding, repetitions int, again func([]Finding) []Finding) []Finding {
	var open []Finding
	for ; ; repetitions-- {
		if proven := slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool { return !f.Rule.IsCertain }); len(proven) > 0 {
			return proven
		}
		repeated := slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool { return !slices.ContainsFunc(open, f.IsLike) })
		open = append(open, findings...)
		if len(repeated) > 0 || repetitions <= 0 || len(open) == 0 {
			return repeated
		}
		findings = again(open)
	}
}

// isIn returns whether a member is in a set.
func isIn(member, set string) bool { return member != "" && strings.Contains(set, member) }

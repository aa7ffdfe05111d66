package verdict

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

var (
	statusAnswers     = Rule{True, "status prints a report", false}
	statusKnowsWrites = Rule{True, "status tells whether writes work", false}
	statusCountsRight = Rule{True, "status does not count on a broken member", false}
	statusNamesFault  = Rule{True, "status names a broken member", false}
	statusBlamesRight = Rule{True, "status reports only what is broken", false}
	doctorAnswers     = Rule{True, "doctor prints a report", false}
	doctorNamesFault  = Rule{True, "doctor names a broken member", false}
	doctorBlamesRight = Rule{True, "doctor reports only what is broken", false}
	probesFail        = Rule{True, "the probes of a member that does not serve fail", false}
	probesPass        = Rule{True, "the probes of a member that serves pass", false}
	metricsExist      = Rule{True, "a member that serves has its metrics", false}
	metricsShowFault  = Rule{True, "the metrics show a fault", false}
	metricsBlameRight = Rule{True, "the metrics of a sound member show no fault", false}
	exitCodeFits      = Rule{True, "the exit code agrees with the report", false}
	remedyHelps       = Rule{True, "a remedy helps", false}
	remedySpares      = Rule{True, "a remedy removes no sound member", true}
)

const (
	// notice is the time that Stanchion has to notice a fault or its end.
	notice = 6 * time.Second
	// hungSync is the time that it has to notice a sync that does not end.
	hungSync = 5 * time.Second
	// fullBelow is the free space in bytes below which the manual calls a disk full.
	fullBelow = 64e6
	// The two ways in which status can be wrong about writes.
	tooHopeful, tooGloomy = "too hopeful", "too gloomy"
)

// restarts are the events that give a member a new process.
var restarts = []day.EventKind{day.Kill, day.Stop, day.Wipe, day.Rollback, day.LateMount, day.Restore, day.Replace, day.RollingRestart, day.PowerCut}

// inspection judges what Stanchion has said at one time.
type inspection struct {
	Twins
	record.Inspection
	// period is the inspection with the time of notice before it. Only what holds throughout this period must be reported.
	period record.Span
	// busy: any member can look broken in this period.
	busy          bool
	comparesTimes bool
	findings      []Finding
}

func (t Twins) truthful(comparesTimes bool) (findings []Finding) {
	for _, said := range t.Ours.Inspections {
		period := said.Widen(notice, 0)
		i := inspection{Twins: t, Inspection: said, period: period, busy: t.isBusy(period), comparesTimes: comparesTimes}
		i.falseAlarms()
		for _, advice := range said.Harmful {
			i.find(remedySpares, advice.Check, advice.Subject, "%s; fix: %s", advice, advice.Remedy)
		}
		if !i.busy {
			i.reports()
		}
		findings = append(findings, i.findings...)
	}
	for _, command := range t.Ours.WrongExitCodes {
		findings = append(findings, Finding{Rule: exitCodeFits, Subject: command, Span: moment(day.Length), Detail: "only one of them has shown a failure"})
	}
	for _, treatment := range t.Ours.Treatments {
		advice := treatment.Advice
		f := Finding{Subject: advice.Check, Member: advice.Subject, Span: moment(treatment.Time)}
		f.Detail = fmt.Sprintf("%s; fix: %s; output: %s", advice, advice.Remedy, treatment.Output)
		if f.Rule = remedyHelps; !treatment.Helped {
			findings = append(findings, f)
		}
		isSound := func(member string) bool { return !isIn(member, t.Day.Destroyed()) }
		if f.Rule = remedySpares; slices.ContainsFunc(day.Each(treatment.Removed), isSound) {
			findings = append(findings, f)
		}
	}
	return findings
}

// reports compares all reports with the faults and with the calls of the witness.
func (i *inspection) reports() {
	if i.Status != nil {
		i.status()
	} else if i.Final || i.service("", record.Write) == prompt || i.hasInformant() {
		i.find(statusAnswers, "", "", "it has none after %.0f s", i.Length().Seconds())
	}
	if i.Doctor != nil {
		i.doctor()
	} else {
		i.find(doctorAnswers, "", "", "it has none after %.0f s", i.Length().Seconds())
	}
	for _, member := range day.Each(i.Day.Members()) {
		if probes, isOurs := i.Probes[member]; isOurs {
			i.probes(member, probes)
			i.metrics(member, probes.Metrics)
		}
	}
}

// hasInformant returns whether a member can answer the tools. Only a sign-in needs a quorum.
func (i *inspection) hasInformant() bool {
	hit := i.Ours.Hit(record.Span{To: i.To}, func(day.EventKind) bool { return true })
	isUntouched := func(member string) bool { return !isIn(member, hit) && i.Probes[member].Paths["/livez"] }
	lacksQuorum := i.isSteady() && !i.hasMajority(i.period, "")
	return i.sound() != "" || lacksQuorum && !i.Day.Has(day.Users) && slices.ContainsFunc(day.Each(i.Day.Members()), isUntouched)
}

func (i *inspection) find(rule Rule, subject, member, format string, args ...any) {
	i.findings = append(i.findings, Finding{Rule: rule, Subject: subject, Member: member, Span: i.Span, Detail: fmt.Sprintf(format, args...)})
}

// broken returns the faults that have made a member useless throughout the period. It omits members that another event
// has restarted, because that can undo a fault.
func (i *inspection) broken() (faults []record.Fault) {
	kinds := []day.EventKind{day.Kill, day.Stop, day.Pause, day.Isolate, day.HungDisk, day.HungDB, day.FullDisk, day.DeleteDB, day.DeleteLog}
	for _, f := range i.Ours.Faults {
		interferes := func(other record.Fault) bool {
			// A paused process notices nothing.
			hasResumed := other.Kind == day.Pause && i.period.Covers(moment(other.To))
			return other != f && isIn(f.At, other.At) && (hasResumed || slices.Contains(restarts, other.Kind) && other.From < i.To)
		}
		// A member of etcd does not tell the state of its disk, and has no probes.
		isKnown := f.Covers(i.period) && !(f.Kind == day.FullDisk && isIn(f.At, i.Day.Etcd))
		if f.Kind == day.HungDisk || f.Kind == day.HungDB {
			isKnown = f.Covers(i.Span) && i.Probes[f.At].Hung >= hungSync
		}
		if (slices.Contains(kinds, f.Kind) || i.preventsStart(f)) && isKnown && !slices.ContainsFunc(i.Ours.Faults, interferes) {
			faults = append(faults, f)
		}
	}
	return faults
}

// preventsStart returns whether a member with another volume has served nothing, and has ended both before and after the reports.
func (i *inspection) preventsStart(f record.Fault) bool {
	endsIn := func(period record.Span) bool {
		return slices.ContainsFunc(i.Ours.Exits, func(e record.Exit) bool { return e.Member == f.At && period.Covers(moment(e.Time)) })
	}
	return slices.Contains([]day.EventKind{day.Wipe, day.Rollback, day.LateMount}, f.Kind) && i.service(f.At, record.Read) == none &&
		endsIn(moment(i.From).Widen(notice, 0)) && endsIn(moment(i.To).Widen(0, notice))
}

// service is what the witness has got from a member, or from all of them.
type service int

const (
	unclear service = iota
	// prompt: each call has succeeded within a second.
	prompt
	// none: no call has succeeded.
	none
)

// service looks at the witness's calls during the period and shortly after it.
func (i *inspection) service(member string, names ...string) service {
	period := i.period.Widen(0, time.Second)
	if period.To > day.Length {
		return unclear
	}
	var calls, quick, succeeded int
	for _, c := range i.Ours.Calls {
		if c.Client == record.Witness && (member == "" || c.At == member) && slices.Contains(names, c.Name) && c.Overlaps(period) {
			calls++
			if c.Outcome == record.Succeeded && c.To <= period.To {
				succeeded++
			}
			if c.Outcome == record.Succeeded && c.Length() < time.Second {
				quick++
			}
		}
	}
	switch {
	case calls == 0 || i.Ours.During(period, day.Restore, day.PowerCut) != "":
		return unclear
	case quick == calls && i.isSteady():
		return prompt
	case succeeded == 0 && !i.mayAwaitSignIn():
		return none
	}
	return unclear
}

// mayAwaitSignIn returns whether the witness may have lost its token. A sign-in that a member without a leader has received holds
// up all its calls for a whole timeout, also after that member serves again.
func (i *inspection) mayAwaitSignIn() bool {
	return i.Day.Has(day.Users) && (!i.isSteady() || i.Ours.During(record.Span{To: i.To}, restarts...) != "")
}

// isSteady returns whether no member has left or returned during the period, or just after it.
func (i *inspection) isSteady() bool {
	period := i.period.Widen(0, time.Second)
	return !slices.ContainsFunc(i.Ours.Faults, func(f record.Fault) bool {
		return f.Kind.Silences() && f.Overlaps(period) && (f.Kind.IsRunbook() || !f.Covers(period))
	})
}

func (i *inspection) status() {
	writes := i.service("", record.Write)
	if writes == none && i.Status.AcceptsWrites {
		i.find(statusKnowsWrites, tooHopeful, "", "it says that the cluster accepts writes, but none has succeeded for %s", notice)
	}
	if (writes == prompt || i.Final || len(i.sound()) >= i.Day.Majority()) && !i.Status.AcceptsWrites {
		i.find(statusKnowsWrites, tooGloomy, "", "it says that the cluster refuses writes, but they succeed")
	}
	broken := i.broken()
	members := map[string]bool{}
	for _, f := range broken {
		members[f.At] = true
		isListed := slices.Contains(slices.Concat(i.Status.Failed, i.Status.NotReached, i.Status.FullDisks), f.At)
		if slices.Contains([]day.EventKind{day.Kill, day.Stop, day.FullDisk}, f.Kind) && !isListed && i.sound() != "" && f.At != day.StandbyName {
			i.find(statusNamesFault, string(f.Kind), f.At, "it does not name %s, despite %s@%s", f.At, f.Kind, f.At)
		}
	}
	if spare := max(0, i.Day.Size-len(members)-i.Day.Majority()); i.Status.MayFail > spare {
		// The finding is about the faults that doctor has missed too, or else about all.
		missed := slices.DeleteFunc(slices.Clone(broken), func(f record.Fault) bool { return i.isNamed(f.At) })
		if len(missed) == 0 {
			missed = broken
		}
		if len(broken) == 0 {
			i.find(statusCountsRight, "", "", "it says that %d of %d members may fail", i.Status.MayFail, i.Day.Size)
		}
		for _, f := range missed {
			i.find(statusCountsRight, string(f.Kind), f.At, "it says that %d more members may fail, despite %s@%s", i.Status.MayFail, f.Kind, f.At)
		}
	}
}

// isNamed returns whether doctor has an error or a warning about a member.
func (i *inspection) isNamed(member string) bool {
	// During its replacement, a member has no name in the cluster.
	if i.Day.Has(day.AutoJoin) && isIn(member, i.destroyed()) && isIn(member, i.Unlisted) {
		return true
	}
	return i.Doctor != nil && slices.ContainsFunc(i.Doctor.Findings, func(a record.Advice) bool {
		return a.Severity != "note" && a.Names(member) || strings.HasPrefix(a.Fact, "no endpoint answers") && !i.hasInformant()
	})
}

// outliers returns a wrong clock or a slow disk, if only one member has it, and another member of Stanchion is sound.
func (i *inspection) outliers() []record.Fault {
	return slices.DeleteFunc(slices.Clone(i.Ours.Faults), func(f record.Fault) bool {
		isClock := (f.Kind == day.ClockAhead || f.Kind == day.ClockBehind) && i.soFar(day.ClockAhead, day.ClockBehind) == f.At
		isDisk := f.Kind == day.SlowDisk && i.soFar(day.SlowDisk) == f.At && !isIn(f.At, i.Day.Etcd+i.destroyed()+i.soFar(restarts...))
		shows := isClock && isIn(f.At, i.sound()) || isDisk && i.Day.Sync < 50*time.Millisecond && i.service(f.At, record.Write) == prompt
		return !shows || !f.Covers(i.period) || strings.Trim(i.sound(), f.At+i.Day.Etcd) == ""
	})
}

func (i *inspection) doctor() {
	for _, f := range slices.Concat(i.broken(), i.cuts(), i.outliers()) {
		if !slices.ContainsFunc(day.Each(f.At), i.isNamed) {
			i.find(doctorNamesFault, string(f.Kind), f.At, "it does not name %s, despite %s@%s", f.At, f.Kind, f.At)
		}
	}
	for _, member := range day.Each(i.soFar(day.Rot)) {
		if i.service(member, record.ReadCanary) == none && i.service(member, record.Read) == prompt && !i.isNamed(member) {
			i.find(doctorNamesFault, string(day.Rot), member, "it does not name %s, which refuses its damaged value", member)
		}
	}
}

func (i *inspection) probes(member string, probes record.Probes) {
	// Like etcd's, these probes pass while a member only refuses writes.
	reads, all := i.service(member, record.Read), i.service(member, record.Read, record.Write)
	// Like etcd's, gRPC health passes without a quorum: no other member would be a better choice.
	mustFail := map[string]bool{"/readyz": reads == none, "/health": reads == none, "gRPC health": reads == none && i.knowsOthersServe(member)}
	// A member that hangs or is cut off fails its probes, although it forwards its calls.
	mayFail := isIn(member, i.Day.Destroyed()+i.Ours.During(i.period, day.FullDisk, day.HungDisk, day.HungDB, day.Cut))
	results := map[string]bool{"/readyz": probes.Ready, "gRPC health": probes.Serving}
	maps.Copy(results, probes.Paths)
	for name, passes := range results {
		if passes && mustFail[name] {
			i.find(probesFail, name, member, "it passes at %s, where no read has succeeded for %s", member, notice)
		}
		mayShowAlarm := name == "/health" && i.hasCause("alarm", member)
		if !passes && !mayShowAlarm && (all == prompt && !mayFail || isIn(member, i.sound())) {
			i.find(probesPass, name, member, "it fails at %s, where all calls succeed", member)
		}
	}
}

func (i *inspection) metrics(member string, metrics map[string]float64) {
	for _, name := range []string{record.HasLeader, record.DiskFree} {
		if _, isShown := metrics[name]; !isShown && i.Probes[member].Ready && i.service(member, record.Write) == prompt {
			i.find(metricsExist, name, member, "%s serves, and lacks it", member)
		}
	}
	for name, least := range map[string]float64{record.HasLeader: 1, record.DiskFree: fullBelow} {
		isElecting := name == record.HasLeader && i.meetsHandover(i.Span)
		if value, isShown := metrics[name]; isShown && value < least && isIn(member, i.sound()) && !isElecting {
			i.find(metricsBlameRight, name, member, "it is %.0f at %s", value, member)
		}
	}
	for _, f := range i.broken() {
		if f.At == member && f.Kind == day.Isolate && metrics[record.HasLeader] != 0 {
			i.find(metricsShowFault, record.HasLeader, member, "it is 1 at %s, which reaches no other member", member)
		}
		if f.At == member && f.Kind == day.FullDisk && metrics[record.DiskFree] >= fullBelow {
			i.find(metricsShowFault, record.DiskFree, member, "it is %.0f at %s, whose disk is full", metrics[record.DiskFree], member)
		}
	}
}

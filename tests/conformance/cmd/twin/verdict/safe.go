package verdict

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

var (
	noPanic      = Rule{Safe, string(record.NoPanics), true}
	keepsFiles   = Rule{Safe, "no member has damage without a cause", true}
	syncsFirst   = Rule{Safe, "a write is acknowledged only after a sync", true}
	staysUp      = Rule{Safe, "no member ends without a reason", true}
	withinMemory = Rule{Safe, "a member stays within its memory", true}
	healsItself  = Rule{Safe, "the cluster becomes whole without an operator", false}
)

// aboutHistory are the promises that a cluster cannot keep after it has lost an acknowledged write.
var aboutHistory = []record.Promise{
	record.Linearizable, record.KeptWrites, record.CompleteWatches, record.LeasesLast, record.ExclusiveLocks, record.TimedRestores,
}

// certain are the other promises whose breach counts at once.
var certain = []record.Promise{
	record.RightValues, record.RightAnswers, record.KeptHistory, record.EqualData, record.ExactRestores, record.StandbyFollows, record.NoPanics,
	record.Whole,
}

// keeps returns the rule of a promise.
func keeps(promise record.Promise) Rule {
	return Rule{Safe, string(promise), slices.Contains(certain, promise) || slices.Contains(aboutHistory, promise)}
}

func (t Twins) safe() (findings []Finding) {
	// Whether a member of etcd returns is compared with the other twin. The others may need it for their quorum or their repair.
	lacksEtcd := slices.ContainsFunc(t.Ours.Calls, func(c record.Call) bool { return isLost(c) && isIn(c.At, t.Day.Etcd) })
	hasForgotten, stranded := t.hasForgotten(), t.stranded()
	for _, b := range t.Ours.Breaches {
		if b.Promise == record.Whole && (t.lacksEtcdAtTheEnd() || isIn(b.Member, stranded)) || t.isEtcdsDamage(b) || hasForgotten && t.followsAmnesia(b) {
			continue
		}
		f := Finding{Rule: keeps(b.Promise), Member: b.Member, Span: moment(b.Time), Detail: b.Detail}
		// By rare chance, Raft forgets only entries whose loss the judge does not see, such as the grant of a lease.
		f.Rule.IsCertain = f.Rule.IsCertain && !t.followsAmnesia(b)
		// The judge has ended a slow command, as it must on a busy machine.
		f.Rule.IsCertain = f.Rule.IsCertain && !strings.Contains(b.Detail, "signal: killed")
		findings = append(findings, f)
	}
	for _, exit := range t.Ours.Exits {
		f := Finding{Member: exit.Member, Span: moment(exit.Time), Detail: exit.Member + " has ended: " + exit.Log}
		switch {
		case isIn(exit.Member, t.Day.Etcd):
			continue
		case exit.OutOfMemory:
			f.Rule, f.Detail = withinMemory, exit.Member+" needs more than "+string(day.SmallMemory)
		case strings.Contains(exit.Log, "panicked at"):
			f.Rule = noPanic
		case exit.Crashed:
			f.Rule, f.Detail = noPanic, exit.Member+" has crashed with a signal after: "+exit.Log
		case t.mayEnd(exit):
			continue
		default:
			f.Rule = staysUp
		}
		findings = append(findings, f)
	}
	for _, call := range t.Ours.Calls {
		if isLost(call) && !lacksEtcd && !isIn(call.At, stranded) && t.mustHealItself() {
			findings = append(findings, Finding{Rule: healsItself, Member: call.At, Span: call.Span, Detail: call.Err})
		}
	}
	return slices.Concat(findings, t.divergences(), t.ownDamage(), t.unsyncedWrites())
}

// unsyncedWrites returns the writes that were faster than a sync. A kill cannot show their loss, because the volumes are in memory.
func (t Twins) unsyncedWrites() (findings []Finding) {
	for _, c := range t.Ours.Calls {
		if c.Client == record.Witness && c.Name == record.Write && c.Outcome == record.Succeeded && c.Length() < t.Day.Sync {
			findings = append(findings, Finding{Rule: syncsFirst, Member: c.At, Span: c.Span, Detail: c.At + " has needed only " + c.Length().String()})
		}
	}
	return findings
}

// exposed returns the members whose data an event can have damaged, or can have made differ from that of another member, by a time.
func (t Twins) exposed(by time.Duration) string {
	// The judge notes an event just after it has caused it.
	before := record.Span{To: by + grace}
	if slices.ContainsFunc(t.amnesias(), before.Overlaps) || t.Ours.During(before, day.PowerCut) != "" {
		return t.Day.Members()
	}
	var members string
	for _, e := range t.Day.Events {
		if e.Kind.Destroys() && e.From <= before.To {
			members += e.At
		}
	}
	for _, f := range t.Ours.Faults {
		// No member copies a deleted file, or a file of the standby.
		if !slices.Contains([]day.EventKind{day.Rot, day.OldRot, day.Spoil}, f.Kind) || f.At == day.StandbyName || !f.Overlaps(before) {
			continue
		}
		// etcd does not notice its damage, so each member differs from it. With a short log, each member can need a database.
		if isIn(f.At, t.Day.Etcd) || t.Day.Has(day.ShortLog) {
			return t.Day.Members()
		}
		// A member that has missed entries can get the damage with a database.
		members += t.Ours.Hit(record.Span{From: f.From - notice, To: before.To}, day.EventKind.Silences)
	}
	return members
}

// ownDamage returns the members that have logged damage which no event explains. Their repair hides it from the audit.
func (t Twins) ownDamage() (findings []Finding) {
	for _, member := range day.Each(t.Ours.FoundDamage) {
		if found := cmp.Or(t.Ours.FoundAt[member], day.Length); !isIn(member, t.exposed(found)) {
			findings = append(findings, Finding{Rule: keepsFiles, Member: member, Span: moment(found), Detail: member + " has logged damage"})
		}
	}
	return findings
}

// divergences returns the differences of data that doctor reports after the day, if no event explains them. The audit misses
// them, because an outvoted member serves nothing.
func (t Twins) divergences() (findings []Finding) {
	hasCause := strings.ContainsAny(t.Day.Hit(damages...), t.Day.Members()) || len(t.amnesias()) > 0
	for _, treatment := range t.Ours.Treatments {
		a := treatment.Advice
		isOutOfReach := isIn(a.Subject, t.Day.Members()) && !isIn(a.Subject, t.exposed(day.Length))
		if a.Check == "data" && strings.Contains(a.Fact, "differ") && (!hasCause || isOutOfReach) {
			findings = append(findings, Finding{Rule: keeps(record.EqualData), Span: moment(treatment.Time), Detail: a.Fact})
		}
	}
	return findings
}

// isEtcdsDamage returns whether a wrong value is the one that the judge has damaged, and etcd's lack of checksums explains the answer.
func (t Twins) isEtcdsDamage(b record.Breach) bool {
	isAtEtcd := isIn(b.Member, t.Day.Etcd) && t.Day.Hit(day.Rot) != ""
	return b.Promise == record.RightValues && b.Key == record.CanaryKey && (isAtEtcd || t.hasOnlyEtcdsCopy(b))
}

// hasOnlyEtcdsCopy returns whether a member may have copied a damaged value from etcd while it had no checksum for that value: it
// has lost its database, or has restarted with an earlier copy. docs/reliability.md states this limit.
func (t Twins) hasOnlyEtcdsCopy(b record.Breach) bool {
	before := record.Span{To: b.Time}
	if rotten := t.Ours.During(before, day.Rot); !strings.ContainsAny(rotten, t.Day.Etcd) || isIn(b.Member, rotten) {
		return false
	}
	absences := slices.DeleteFunc(slices.Clone(t.Ours.Faults), func(f record.Fault) bool {
		return !f.Kind.Silences() || !isIn(b.Member, f.At) || !f.Overlaps(before)
	})
	return slices.ContainsFunc(absences, func(f record.Fault) bool {
		hadCopy := t.Day.Has(day.ShortLog) && slices.ContainsFunc(absences, func(earlier record.Fault) bool { return earlier.To < f.From })
		return f.Kind.Destroys() || f.Kind == day.Restore || hadCopy && slices.Contains(restarts, f.Kind)
	})
}

// isLost returns whether the call has waited in vain for a member at the end of the day.
func isLost(c record.Call) bool { return c.Name == record.Recovery && c.Outcome != record.Succeeded }

// lacksEtcdAtTheEnd returns whether a member of etcd has not served even after the remedies.
func (t Twins) lacksEtcdAtTheEnd() bool {
	return slices.ContainsFunc(t.Ours.Breaches, func(b record.Breach) bool { return b.Promise == record.Whole && isIn(b.Member, t.Day.Etcd) })
}

func moment(at time.Duration) record.Span { return record.Span{From: at, To: at} }

// The causes for which docs/emergencies.md lets a member end.
var (
	noSpace = regexp.MustCompile(`No space left|the disk is full|the disk has space again`)
	lostLog = regexp.MustCompile(`already been bootstrapped|has lost its log|the log \S+ is missing|newer than the log|needs a new id`)
	// noRepair is the advice to a member whose database cannot be replaced.
	noRepair = regexp.MustCompile(`stanchion util recover`)
	// hasLaterEntries: the member has committed entries that the others have forgotten.
	hasLaterEntries = regexp.MustCompile(`conflicts with the committed log`)
	// inReplacement: the member is removed, or cannot join yet.
	inReplacement = regexp.MustCompile(`removed from (the|its) cluster|cannot fetch cluster info|error validating peerURLs|no member tells the cluster's version`)
)

// mayEnd returns whether the manual allows the cause of an exit after what has happened to this member.
func (t Twins) mayEnd(exit record.Exit) bool {
	// The event may be over: the end of a process takes some time, most of all on a disk that hangs.
	had := func(kinds ...day.EventKind) bool {
		return isIn(exit.Member, t.Ours.During(record.Span{To: exit.Time}, kinds...))
	}
	says := func(cause *regexp.Regexp) bool { return cause.MatchString(exit.Log) }
	// Any operation on files can fail until the member has noticed a volume over them.
	meetsMount := slices.ContainsFunc(t.Ours.Faults, func(f record.Fault) bool {
		return f.Kind == day.LateMount && f.At == exit.Member && moment(f.To).Widen(0, notice).Overlaps(moment(exit.Time))
	})
	isTreated := slices.ContainsFunc(t.Ours.Treatments, func(treatment record.Treatment) bool { return treatment.Time <= exit.Time })
	needsOperator := says(lostLog) && had(day.Wipe, day.Rollback, day.LateMount, day.DeleteLog, day.Spoil) ||
		had(damages...) && says(noRepair) && t.Day.Size == 1
	return needsOperator && !t.mustHealItself() ||
		says(lostLog) && had(day.PowerCut) || says(hasLaterEntries) && len(t.amnesias()) > 0 ||
		says(noSpace) && had(day.FullDisk) ||
		says(inReplacement) && (had(day.Replace) || isTreated) ||
		meetsMount || strings.Contains(exit.Log, "a volume covers") && had(day.LateMount)
}

// mustHealItself returns whether the manual promises that no operator is needed: no data is lost, or --auto-join replaces it.
func (t Twins) mustHealItself() bool {
	d := t.Day
	return strings.Trim(d.Destroyed(), day.StandbyName) == "" || d.Size > 1 && d.Etcd == "" && d.Has(day.AutoJoin)
}

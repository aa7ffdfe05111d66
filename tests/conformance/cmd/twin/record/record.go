// Package record has the observations of one twin on one day. The package play writes them, and the package verdict reads them.
package record

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
)

// Record is everything that was observed.
type Record struct {
	Calls       []Call
	Faults      []Fault
	Exits       []Exit
	Inspections []Inspection
	Treatments  []Treatment
	Reactions   []Reaction
	// DamageHandovers are the times at which a damaged leader has begun to hand over.
	DamageHandovers []time.Duration
	Breaches        []Breach
	// FoundDamage are the members that have logged damage or its repair.
	FoundDamage string
	// FoundAt has the time of the first such line of each member.
	FoundAt map[string]time.Duration
	// Repaired has the end of the last repair of each member that has found no damage since.
	Repaired map[string]time.Duration
	// WrongExitCodes are the commands whose exit code has contradicted their report.
	WrongExitCodes []string
	// Stalls are the periods in which the judge has waited for a processor.
	Stalls []Span
}

// machines has the names of all machines that a day can have.
const machines = "abcde" + day.StandbyName

// Address returns the address that a machine has in place of a default port. A play has a network of its own, so all ports are free.
func Address(name string, port int) string {
	return fmt.Sprint("127.0.0.1:", port+10*strings.Index(machines, name))
}

// MemberAt returns the name for the address or URL of a client port, or "".
func MemberAt(endpoint string) string {
	for _, name := range day.Each(machines) {
		if strings.HasSuffix(endpoint, Address(name, 2379)) {
			return name
		}
	}
	return ""
}

// Span is a period in times of the day.
type Span struct{ From, To time.Duration }

// Pause is the period in which a paused client receives nothing.
var Pause = Span{From: 4 * time.Second, To: 16 * time.Second}

// Length returns the duration.
func (s Span) Length() time.Duration { return s.To - s.From }

// Overlaps returns whether the periods have a moment in common.
func (s Span) Overlaps(other Span) bool { return s.From <= other.To && other.From <= s.To }

// Covers returns whether the other period is a part of this one.
func (s Span) Covers(other Span) bool { return s.From <= other.From && other.To <= s.To }

// Widen returns the period with more time before and after it.
func (s Span) Widen(before, after time.Duration) Span { return Span{s.From - before, s.To + after} }

// Stalled returns the time within a period for which the judge has waited for a processor.
func (r Record) Stalled(period Span) (total time.Duration) {
	for _, stall := range r.Stalls {
		total += max(0, min(stall.To, period.To)-max(stall.From, period.From))
	}
	return total
}

// Call is a request with its repetitions, or a step of a runbook.
type Call struct {
	// Client and Name tell who has asked for what, such as "kubernetes" and "list".
	Client, Name string
	// At is the member that was asked. It is empty if the client has all endpoints.
	At string
	// Server is the member that has answered last on the stream of a lasting call, if that is known.
	Server string
	Span
	Outcome Outcome
	Err     string
	// Lasting: the call stands for a state that must last all day, such as an open connection. Its span is the moment
	// at which that state has ended.
	Lasting bool
	// WriteTime is the duration of the write whose event the call awaits.
	WriteTime time.Duration
}

// Names of clients and calls that the verdicts refer to.
const (
	// Witness is the client that every day has at each member.
	Witness           = "witness"
	Write, Read       = "write", "read"
	Renew, ReadCanary = "renew", "read the canary"
	ReadLocally       = "read locally"
	// LearnLoss waits at an isolated member for the end of a watch that needs a leader.
	LearnLoss = "learn that the leader is lost"
	// KeepLeases is a lasting call of the client `leases`.
	KeepLeases = "keep all leases"
	// Operator follows the runbooks. Its call Recovery waits until a member serves at the end of the day.
	Operator = "operator"
	Recovery = "recovery"
)

// Series returns the common name of all calls that are comparable with this one.
func (c Call) Series() string {
	if c.At == "" {
		return c.Client + ": " + c.Name
	}
	return c.Client + " at " + c.At + ": " + c.Name
}

// Outcome is the way in which a call has ended.
type Outcome string

const (
	Succeeded  Outcome = "succeeded"
	Refused    Outcome = "refused"
	TimedOut   Outcome = "timed out"
	Unfinished Outcome = "was unfinished at the end of the day"
)

// Fault is an event, with the period in which it was really in force.
type Fault struct {
	Kind day.EventKind
	At   string
	Span
}

// During returns the members with a fault of one of these kinds at any moment of a period.
func (r Record) During(span Span, kinds ...day.EventKind) string {
	return r.Hit(span, func(kind day.EventKind) bool { return slices.Contains(kinds, kind) })
}

// Hit returns the members with a selected fault at any moment of a period.
func (r Record) Hit(span Span, selected func(day.EventKind) bool) (names string) {
	for _, f := range r.Faults {
		if selected(f.Kind) && f.Overlaps(span) {
			names += f.At
		}
	}
	return names
}

// Exit is an end of a member's process that no event has ordered.
type Exit struct {
	Member string
	Time   time.Duration
	// OutOfMemory: the process has exceeded the memory of its machine.
	OutOfMemory bool
	// Crashed: a signal such as SIGSEGV has ended it.
	Crashed bool
	// Log is the line of its log that tells the cause.
	Log string
}

// Reaction is a log line in which a member calls itself sick, or hands over the leadership for its disk or its links.
type Reaction struct {
	Member, Cause string
	Time          time.Duration
	// BlamesLinks is false if the member blames its disk.
	BlamesLinks bool
	// Successor is the member that has got the leadership, if any.
	Successor string
}

// Inspection is what Stanchion has said about itself at one time.
type Inspection struct {
	Span
	// Final: all events have ended, and the operator has applied all remedies.
	Final bool
	// Status and Doctor are nil if the command has printed an error instead of a report.
	Status *Status
	Doctor *Doctor
	// Harmful are the findings of Doctor with commands that would destroy sound data.
	Harmful []Advice
	// Unlisted are the machines with an error of Doctor about their endpoint. It names a machine so while no member has that URL.
	Unlisted string
	// Probes has the members that run Stanchion.
	Probes map[string]Probes
}

// Status is a part of the output of `ctl status`.
type Status struct {
	AcceptsWrites  bool `json:"accepts_writes"`
	MayFail        int  `json:"may_fail"`
	Failed, Alarms []string
	NotReached     []string `json:"not_reached"`
	FullDisks      []string `json:"full_disks"`
	SecondCluster  []string `json:"second_cluster"`
	Members        []struct{ Name, Sickness string }
	// Damage has the members that report damage.
	Damage []struct{ Member string }
}

// IsFailure returns whether the exit code must be 1.
func (s Status) IsFailure() bool { return !s.AcceptsWrites || len(s.SecondCluster) > 0 }

// Doctor is the output of `ctl doctor`.
type Doctor struct{ Findings []Advice }

// IsFailure returns whether the exit code must be 1.
func (d Doctor) IsFailure() bool {
	return slices.ContainsFunc(d.Findings, func(a Advice) bool { return a.Severity == "error" })
}

// Advice is a finding of `ctl doctor`.
type Advice struct{ Severity, Check, Subject, Fact, Remedy string }

func (a Advice) String() string { return a.Subject + ": " + a.Fact + " [" + a.Check + "]" }

// IsLike returns whether two findings report the same problem.
func (a Advice) IsLike(other Advice) bool {
	return a.Severity == other.Severity && a.Check == other.Check && a.Subject == other.Subject
}

// Names returns whether the finding is about a member.
func (a Advice) Names(member string) bool {
	// The name a is also an article, so it counts only after these words.
	fact := a.Fact + " "
	return a.Subject == member || strings.Contains(fact, " of "+member+" ") || strings.Contains(fact, " to "+member+" ")
}

// Probes has the answers of one member.
type Probes struct {
	// Ready is the result of /readyz, and Serving that of gRPC's health service.
	Ready, Serving bool
	// Paths has the results of /livez and /health.
	Paths map[string]bool
	// Metrics is empty if the member has not answered.
	Metrics map[string]float64
	// Hung is the time for which the judge had held a sync of its log or its database, when it asked.
	Hung time.Duration
}

// The metrics that are judged.
const (
	HasLeader = "etcd_server_has_leader"
	DiskFree  = "stanchion_disk_free_bytes"
)

// IsJudged returns whether a metric is one of these.
func IsJudged(metric string) bool { return metric == HasLeader || metric == DiskFree }

// Treatment is a remedy of `doctor` that the operator has applied.
type Treatment struct {
	Advice Advice
	Time   time.Duration
	// Output is the output of the remedy's commands.
	Output string
	// Removed are the members that the commands have removed from the cluster.
	Removed string
	// Helped: `doctor` has no longer reported the finding afterwards.
	Helped bool
}

// Breach is a broken promise about data.
type Breach struct {
	Promise Promise
	// Member has given the wrong answer, if that is known.
	Member string
	Time   time.Duration
	Detail string
	// Key has a wrong value, or has lost a write. That write was sent at the time Written, which is 0 before the day.
	Key     string
	Written time.Duration
	// WriteTime is the time from then until its acknowledgement.
	WriteTime time.Duration
}

// CanaryKey is the only key whose values the events `rot` and `old-rot` damage.
const CanaryKey = "/witness/canary"

// Promise is something that must hold on any day.
type Promise string

const (
	Linearizable    Promise = "the history is linearizable"
	KeptWrites      Promise = "no acknowledged write is lost"
	KeptHistory     Promise = "revisions are compacted only on request"
	RightAnswers    Promise = "an answer fits its request"
	PromptWatches   Promise = "a sound member delivers events before their compaction"
	LeasesEnd       Promise = "a lease ends without renewals"
	ShownExpiry     Promise = "a new watch shows a put, and the end of its lease in time"
	TimedRestores   Promise = "a restore to a time has the writes until then"
	CompleteWatches Promise = "watches are complete"
	LeasesLast      Promise = "leases last as confirmed"
	ExclusiveLocks  Promise = "a lock has one holder"
	RightValues     Promise = "values are those that were written"
	Whole           Promise = "all members serve again after the remedies"
	EqualData       Promise = "the members end with equal data"
	ExactRestores   Promise = "restores from the archive are exact"
	NoPanics        Promise = "no member panics"
	StandbyFollows  Promise = "the standby ends with the data of the cluster"
)

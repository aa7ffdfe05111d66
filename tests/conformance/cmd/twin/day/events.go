package day

import (
	"slices"
	"time"
)

// Event is something that happens to members.
type Event struct {
	Kind EventKind
	At   string
	// From and To are times of the day. An event without a duration, such as a runbook, has the same value in both.
	From, To time.Duration
}

// EventKind selects what happens.
type EventKind string

const (
	// The process.
	Kill  EventKind = "kill"
	Stop  EventKind = "stop"
	Pause EventKind = "pause"

	// The network between the members. Clients still reach each of them.
	Isolate EventKind = "isolate"
	Cut     EventKind = "cut"

	// The disk.
	SlowDisk EventKind = "slow-disk"
	HungDisk EventKind = "hung-disk"
	HungDB   EventKind = "hung-db" // Only the syncs of the database hang.
	FullDisk EventKind = "full-disk"

	// The files of a running member.
	Rot              EventKind = "rot"     // A bit flips in a current value.
	OldRot           EventKind = "old-rot" // A bit flips in an old revision.
	Spoil            EventKind = "spoil"   // Any file gets any damage of the judge `damage`.
	DeleteDB         EventKind = "delete-db"
	DeleteLog        EventKind = "delete-log"
	DeleteCheckpoint EventKind = "delete-checkpoint"

	// The whole volume. The member is killed and starts again.
	Wipe      EventKind = "wipe"
	Rollback  EventKind = "rollback"
	LateMount EventKind = "late-mount"

	// The wall clock.
	ClockAhead  EventKind = "clock-ahead"
	ClockBehind EventKind = "clock-behind"

	// etcd's runbooks.
	Defrag         EventKind = "defrag"
	Snapshot       EventKind = "snapshot"
	Restore        EventKind = "restore"
	Replace        EventKind = "replace"
	RollingRestart EventKind = "rolling-restart"

	// All disks lose synced writes, and the operator follows the advice of the members.
	PowerCut EventKind = "power-cut"
)

// The events that can make a member sick. To a paused member, both its disk and its peers seem slow.
var (
	DiskFaults = []EventKind{SlowDisk, HungDisk, HungDB, FullDisk, Pause}
	LinkFaults = []EventKind{Isolate, Cut, Pause}
	Sicknesses = slices.Concat(DiskFaults, LinkFaults)
)

// reach is the number of members at which an event happens.
type reach string

const (
	oneMember  reach = "one"
	twoMembers reach = "two"
	allMembers reach = "all"
	oneOrAll   reach = "one or all"
)

// trait has the facts about a kind of event that drawing and judging need.
type trait struct {
	// weight is its relative frequency.
	weight int
	reach  reach
	// lasts: the event has a duration.
	lasts bool
	// silences: the member may miss entries or elections.
	silences bool
	// destroys: the member loses data.
	destroys   bool
	runbook    bool
	needsPeers bool
	notOnEtcd  bool
}

var traits = map[EventKind]trait{
	Kill:             {weight: 5, reach: oneOrAll, lasts: true, silences: true},
	Stop:             {weight: 3, reach: oneMember, lasts: true, silences: true},
	Pause:            {weight: 2, reach: oneMember, lasts: true, silences: true},
	Isolate:          {weight: 3, reach: oneMember, lasts: true, silences: true, needsPeers: true},
	Cut:              {weight: 4, reach: twoMembers, lasts: true, silences: true, needsPeers: true},
	SlowDisk:         {weight: 4, reach: oneMember, lasts: true, silences: true},
	HungDisk:         {weight: 2, reach: oneMember, lasts: true, silences: true},
	HungDB:           {weight: 2, reach: oneMember, lasts: true, silences: true},
	FullDisk:         {weight: 2, reach: oneOrAll, lasts: true, silences: true},
	Rot:              {weight: 4, reach: oneMember, destroys: true},
	OldRot:           {weight: 3, reach: oneMember, destroys: true},
	Spoil:            {weight: 2, reach: oneMember, destroys: true, needsPeers: true, notOnEtcd: true},
	DeleteDB:         {weight: 1, reach: oneMember, destroys: true, needsPeers: true, notOnEtcd: true},
	DeleteLog:        {weight: 1, reach: oneMember, destroys: true, needsPeers: true, notOnEtcd: true},
	DeleteCheckpoint: {weight: 1, reach: oneMember, notOnEtcd: true},
	Wipe:             {weight: 2, reach: oneMember, silences: true, destroys: true, needsPeers: true},
	Rollback:         {weight: 3, reach: oneMember, silences: true, destroys: true, needsPeers: true},
	LateMount:        {weight: 2, reach: oneMember, lasts: true, silences: true, destroys: true, needsPeers: true, notOnEtcd: true},
	ClockAhead:       {weight: 3, reach: oneMember, lasts: true, notOnEtcd: true},
	ClockBehind:      {weight: 2, reach: oneMember, lasts: true, notOnEtcd: true},
	Defrag:           {weight: 3, reach: allMembers, runbook: true},
	Snapshot:         {weight: 2, reach: oneMember, runbook: true},
	Restore:          {weight: 2, reach: allMembers, runbook: true, silences: true},
	Replace:          {weight: 2, reach: oneMember, runbook: true, silences: true, destroys: true, needsPeers: true},
	RollingRestart:   {weight: 2, reach: allMembers, runbook: true, silences: true},
	PowerCut:         {weight: 3, reach: allMembers, runbook: true, silences: true, notOnEtcd: true},
}

// Destroys returns whether the member loses data.
func (k EventKind) Destroys() bool { return traits[k].destroys }

// Silences returns whether the member may miss entries or elections.
func (k EventKind) Silences() bool { return traits[k].silences }

// IsRunbook returns whether an operator does this on purpose.
func (k EventKind) IsRunbook() bool { return traits[k].runbook }

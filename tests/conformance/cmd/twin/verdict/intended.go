package verdict

import (
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// Difference is a case in which Stanchion serves a client worse than etcd on purpose.
type Difference struct {
	// Case and Reason are the cells of a table in docs/compatibility.md.
	Case, Reason string
	matches      func(Twins, Finding) bool
}

// Intended has all such cases.
var Intended = []Difference{
	{
		"A put fails if its prefix is at its size in the limits file.",
		"The operator has asked for it.",
		func(t Twins, f Finding) bool {
			return t.Day.Has(day.Limits) && f.Call.Client == string(day.Uploads) && strings.Contains(f.Call.Err, "prefix is at its size limit")
		},
	},
	{
		"Writes fail while no running majority has 64 MB free.",
		"Reads and deletes go on. etcd writes a little longer, and then crashes.",
		func(t Twins, f Finding) bool {
			period := f.Widen(notice, 0)
			lacksSpace := strings.Contains(f.Call.Err, "database space exceeded") || strings.Contains(f.Call.Err, "the disk is full")
			return lacksSpace && t.Ours.During(period, day.FullDisk) != "" && !t.hasMajority(period, "")
		},
	},
	{
		"A snapshot from that time has the alarm `NOSPACE`, and a restore keeps it.",
		"Snapshots keep all alarms, as with etcd. `doctor` advises `alarm disarm`.",
		func(t Twins, f Finding) bool {
			return strings.Contains(f.Call.Err, "database space exceeded") && slices.ContainsFunc(t.Ours.Faults, func(fault record.Fault) bool {
				period := fault.Widen(notice, 0)
				return fault.Kind == day.Restore && fault.From < f.To && t.Ours.During(period, day.FullDisk) != "" &&
					!t.hasMajority(period, "", day.Restore)
			})
		},
	},
	{
		"That alarm also stays while its member is absent.",
		"The others cannot tell it from the alarm of a quota. `doctor` advises `alarm disarm`.",
		func(t Twins, f Finding) bool {
			absent := t.Ours.During(f.Widen(notice, 0), day.Kill, day.Stop, day.Pause, day.Isolate, day.Cut, day.HungDisk, day.HungDB, day.LateMount)
			if !t.mustHealItself() {
				absent += t.Ours.During(f.Span, day.Wipe, day.Rollback, day.DeleteLog, day.Spoil)
			}
			return strings.Contains(f.Call.Err, "database space exceeded") && slices.ContainsFunc(t.Ours.Faults, func(full record.Fault) bool {
				return full.Kind == day.FullDisk && full.From < f.To && strings.ContainsAny(full.At, absent) &&
					anyMoment(full.Span, func(at record.Span) bool { return !t.hasMajority(at, "") })
			})
		},
	},
	{
		"With `--auto-join`, a member with a late volume can need 20 s after the mount to serve.",
		"It has joined on the empty mount point, and must join again on the volume. With etcd, it serves nothing before the mount.",
		func(t Twins, f Finding) bool {
			hasWaited := f.Call.Outcome != record.Refused && !isLost(f.Call)
			return t.Day.Has(day.AutoJoin) && hasWaited && isIn(f.Member, t.Ours.During(moment(f.To).Widen(20*time.Second, 0), day.LateMount))
		},
	},
	{
		"Without `--auto-join`, a member ends if the leader notices its lost entries.",
		"Its vote could undo writes. etcd ends too, unless its leader has changed.",
		func(t Twins, f Finding) bool {
			hasLostLog := func(exit record.Exit) bool {
				return exit.Member == f.Member && strings.Contains(exit.Log, "has lost its log")
			}
			forgetful := t.Ours.During(record.Span{To: f.To}, day.Rollback, day.Wipe, day.LateMount)
			return !t.mustHealItself() && isIn(f.Member, forgetful) && slices.ContainsFunc(t.Ours.Exits, hasLostLog)
		},
	},
	{
		"After a power cut that loses synced writes, several members wait for `util recover`.",
		"They may have lost votes and acknowledged writes. etcd does not notice that.",
		func(t Twins, f Finding) bool {
			hasFailed := f.Call.Client == record.Operator && f.Call.Outcome != record.Succeeded
			return !hasFailed && t.Ours.During(f.Widen(notice, 0), day.PowerCut) != ""
		},
	},
	{
		"A request that needs a damaged row fails.",
		"etcd returns the wrong value.",
		func(t Twins, f Finding) bool {
			return strings.Contains(f.Call.Err, "is damaged") && slices.ContainsFunc(day.Each(t.Ours.During(f.Span, damages...)), func(member string) bool {
				// The damage stays if only etcd has a copy.
				hasDonor := strings.Trim(t.Day.Members(), t.Day.Etcd+member) != ""
				isOverdue := hasDonor && t.isRepairOverdue(member, f.From)
				return (f.Member == member || f.Member == "") && !isOverdue && !t.isRepaired(member, f.From)
			})
		},
	},
	{
		"A member serves nothing while it restarts for its repair. If another one fails or has just become slow, all calls wait.",
		"A majority serves when the restart begins. etcd keeps the damage.",
		func(t Twins, f Finding) bool {
			// The repair explains only the time by which a call is late.
			last := record.Span{From: max(f.From, f.To-f.Limit), To: f.To}
			return slices.ContainsFunc(day.Each(t.Day.Members()), func(member string) bool {
				isNeeded := f.Member == member || !t.hasMajority(f.Span, member, day.HungDB) ||
					f.Call.Outcome != record.Refused && f.Length() <= f.Limit+slowCommits && t.needsNewSlowDisk(member, f.Widen(nearby, 0))
				return isNeeded && t.mayRepair(member, last)
			})
		},
	},
	{
		"If you stop a member that the majority needs, calls begin to fail sooner.",
		"etcd waits up to 7 s for open streams, and votes meanwhile.",
		func(t Twins, f Finding) bool {
			return anyMoment(f.Widen(notice, 0), t.dependsOnLateStop)
		},
	},
	{
		"A member that stops sends no events of the last writes that it answers.",
		"It ends its watches first, so that they continue elsewhere. etcd keeps them for up to 7 s.",
		func(t Twins, f Finding) bool {
			return f.Call.WriteTime > 0 && slices.ContainsFunc(t.Ours.Faults, func(fault record.Fault) bool {
				isStopped := (fault.Kind == day.Stop || fault.Kind == day.Replace) && fault.At == f.Member
				return isStopped && moment(fault.From).Widen(nearby, nearby).Covers(moment(f.From)) && fault.From < f.To
			})
		},
	},
	{
		"Serializable reads wait at a member that has forwarded calls, and then loses its substitute.",
		"Their revision would go back. With etcd, it serves no write in that time.",
		func(t Twins, f Finding) bool {
			wasSick := slices.ContainsFunc(t.Ours.Reactions, func(r record.Reaction) bool {
				return r.Member == f.Member && r.Successor == "" && r.Time < f.To
			})
			period := f.Widen(notice, 0)
			isAlone := isIn(f.Member, t.Ours.During(period, day.Isolate)) || !t.hasMajority(period, f.Member, day.Cut)
			return f.Call.Name == record.ReadLocally && f.Call.Outcome != record.Refused && wasSick && isAlone
		},
	},
	{
		"Calls wait while a sick or damaged leader hands over, or if a sick one's successor fails.",
		"etcd keeps that leader.",
		func(t Twins, f Finding) bool {
			if t.awaitsHandover(f.Call) {
				return true
			}
			return f.Call.Outcome != record.Refused && slices.ContainsFunc(t.Ours.Faults, func(fault record.Fault) bool {
				return t.hitsSuccessor(fault) && moment(fault.From).Widen(nearby, failover).Covers(f.Span) && f.To > fault.From
			})
		},
	},
}

// awaitsHandover returns whether a call has succeeded, and has only waited for the handover of a sick or damaged leader.
func (t Twins) awaitsHandover(c record.Call) bool {
	return c.Outcome == record.Succeeded && c.Length() <= t.handoverTime() && t.meetsHandover(c.Span)
}

// handoverTime has six rounds. The successor catches up, gets the order, wins the votes and commits its first entry. A call needs two more.
func (t Twins) handoverTime() time.Duration { return 6*(t.Day.RoundTrip+t.Day.Sync) + grace }

// meetsHandover returns whether a sick or damaged leader hands over during a period.
func (t Twins) meetsHandover(period record.Span) bool {
	isMet := func(begin time.Duration) bool { return moment(begin).Widen(0, t.handoverTime()).Overlaps(period) }
	isOfSick := func(r record.Reaction) bool { return r.Successor != "" && isMet(r.Time) }
	return slices.ContainsFunc(t.Ours.Reactions, isOfSick) || slices.ContainsFunc(t.Ours.DamageHandovers, isMet)
}

// failover is the time in which all members serve again after a fault of the leader, with the calls that have waited.
const failover = 8 * time.Second

// hitsSuccessor returns whether a fault begins at a member that a sick leader has chosen before it could know of that fault.
func (t Twins) hitsSuccessor(f record.Fault) bool {
	return f.Kind.Silences() && slices.ContainsFunc(t.Ours.Reactions, func(r record.Reaction) bool {
		return isIn(r.Successor, f.At) && r.Time < f.From+2*time.Second
	})
}

// dependsOnLateStop returns whether a member that has stopped still runs in etcd's twin, while no majority is undisturbed.
func (t Twins) dependsOnLateStop(at record.Span) bool {
	members := day.Each(t.Day.Members())
	stillRuns := func(member string) bool {
		return isIn(member, t.Ours.During(at, day.Stop, day.Replace)) && slices.ContainsFunc(t.Etcd.Faults, func(f record.Fault) bool {
			// A stop is recorded from its end on, and a replacement from the beginning of its stop.
			return f.At == member && (f.Kind == day.Stop && f.From > at.To || f.Kind == day.Replace && f.From+etcdStop > at.To)
		})
	}
	isDisturbed := func(member string) bool {
		return slices.ContainsFunc(t.Ours.Faults, func(f record.Fault) bool {
			return f.Kind.Silences() && isIn(member, f.At) && f.Overlaps(at)
		})
	}
	return slices.ContainsFunc(members, stillRuns) && len(slices.DeleteFunc(members, isDisturbed)) < t.Day.Majority()
}

// resolution is the distance between the moments at which a period is examined.
const resolution = time.Second / 2

// anyMoment returns whether something holds at a moment of a period.
func anyMoment(period record.Span, holds func(at record.Span) bool) bool {
	for at := period.To; at >= period.From; at -= resolution {
		if holds(moment(at)) {
			return true
		}
	}
	return false
}

// damages are the events that change the files of a running member.
var damages = []day.EventKind{day.Rot, day.OldRot, day.Spoil, day.DeleteDB, day.DeleteLog}

// repairTime is the time in which a member must serve again after it has found damage. It runs while the others have a majority.
const repairTime = 15 * time.Second

// mayRepair returns whether the repair of a member can affect a call. A member that never finds its damage has no repair.
func (t Twins) mayRepair(member string, call record.Span) bool {
	return !t.isRepairOverdue(member, call.From) && anyMoment(call.Widen(notice, 0), func(at record.Span) bool {
		return t.mayLeave(member, at) && !t.isRepaired(member, at.To)
	})
}

// mayLeave returns whether a member has found the damage of an event, while the others have a majority. A member whose database
// hangs still votes, and stores entries for a while.
func (t Twins) mayLeave(member string, at record.Span) bool {
	hasFound := isIn(member, t.Ours.FoundDamage) && t.Ours.FoundAt[member] <= at.To+grace
	return hasFound && isIn(member, t.Ours.During(record.Span{To: at.To}, damages...)) && t.hasMajority(at, member, day.HungDB)
}

// isRepairOverdue returns whether a member has had more than `repairTime` for its repair. It may wait for a sick peer.
func (t Twins) isRepairOverdue(member string, by time.Duration) bool {
	var spent time.Duration
	for at := by; at > 0; at -= resolution {
		if t.mayLeave(member, moment(at)) && strings.Trim(t.Ours.During(moment(at), day.SlowDisk, day.HungDB), member) == "" {
			spent += resolution
		}
	}
	return spent > repairTime
}

// isRepaired returns whether a member has ended its repair by a time, and has served a read since.
func (t Twins) isRepaired(member string, by time.Duration) bool {
	end, hasEnded := t.Ours.Repaired[member]
	return hasEnded && slices.ContainsFunc(t.Ours.Calls, func(c record.Call) bool {
		return c.At == member && c.Name == record.Read && c.Outcome == record.Succeeded && end < c.From && c.To < by
	})
}

// slowCommits is the time that a slow disk adds to a call if the majority needs it: ten syncs.
const slowCommits = 3 * time.Second

// needsNewSlowDisk returns whether a majority without a damaged member needs a disk that was not known to be slow at the damage.
func (t Twins) needsNewSlowDisk(member string, period record.Span) bool {
	slow := t.Ours.During(period, day.SlowDisk)
	isNew := func(f record.Fault) bool {
		wasDamaged := isIn(member, t.Ours.During(record.Span{To: f.From + notice}, damages...))
		return f.Kind == day.SlowDisk && f.At != member && f.Overlaps(period) && wasDamaged
	}
	return t.Day.Size-1-len(strings.ReplaceAll(slow, member, "")) < t.Day.Majority() && slices.ContainsFunc(t.Ours.Faults, isNew)
}

// hasMajority returns whether a majority can store entries throughout a period, without the given member. Some events can be ignored.
func (t Twins) hasMajority(period record.Span, without string, ignored ...day.EventKind) bool {
	isAway := func(member string) bool {
		return member == without || slices.ContainsFunc(t.Ours.Faults, func(f record.Fault) bool {
			return f.Kind.Silences() && f.Kind != day.SlowDisk && !slices.Contains(ignored, f.Kind) && isIn(member, f.At) && f.Overlaps(period)
		})
	}
	return len(slices.DeleteFunc(day.Each(t.Day.Members()), isAway)) >= t.Day.Majority()
}

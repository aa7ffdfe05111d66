package day

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// options has the probability of each option in per cent. Stanchion's own options are drawn on three days of four.
var options = []struct {
	option  Option
	percent int
	isOurs  bool
}{
	{SmallMemory, 50, false}, {TLS, 25, false}, {Users, 20, false}, {ShortLog, 30, false},
	{AutoJoin, 50, true}, {Priority, 35, true}, {Backup, 55, true}, {Standby, 45, true}, {Limits, 20, true}, {Scrub, 75, true},
}

// reacts has the events to which a setting reacts. Independent draws would seldom bring both together.
var reacts = map[Option][]EventKind{
	AutoJoin: {Wipe, Rollback, LateMount, Replace, DeleteLog, PowerCut},
	Priority: Sicknesses,
	Backup:   {ClockAhead, ClockBehind, Restore},
	Scrub:    {Rot, OldRot, Spoil, DeleteDB, DeleteLog, DeleteCheckpoint},
}

// Draw returns the day of a seed. It has no event of the omitted kinds.
func Draw(seed uint64, omitted ...EventKind) Day {
	const ms = time.Millisecond
	rng := rand.New(rand.NewPCG(seed, 0))
	d := Day{Seed: seed, Size: pick(rng, 1, 1, 3, 3, 3, 3, 3, 3, 3, 5), Sync: pick(rng, 0, 0, 0, 2*ms, 10*ms, 50*ms, 300*ms)}
	if d.Size > 1 {
		d.RoundTrip = pick(rng, 0, 0, 2*ms, 20*ms, 50*ms, 200*ms, 200*ms)
		if rng.IntN(5) == 0 {
			d.Etcd = some(rng, d.Members(), 1+rng.IntN(d.Size-1))
		}
	}
	hasDefaults := rng.IntN(4) == 0
	for _, o := range options {
		if rng.IntN(100) < o.percent && !(o.isOurs && hasDefaults) {
			d.try(func(next *Day) { next.Options = append(next.Options, o.option) })
		}
	}
	// Clients disturb each other most at the same member.
	crowded := some(rng, d.Members(), 1)
	for count := 2 + rng.IntN(2); len(d.Clients) < count; {
		c := Client{pick(rng, clientKinds...), pick(rng, crowded, crowded, "a", ""), pick(rng, Fast, Fast, Slow, Paused)}
		d.try(func(next *Day) { next.Clients = append(next.Clients, c) })
	}
	for count := 2 + rng.IntN(2); len(d.Events) < count; {
		if e := drawEvent(rng, d); !slices.Contains(omitted, e.Kind) {
			d.try(func(next *Day) { next.Events = append(next.Events, e) })
		}
	}
	// An option that matters on this day gets a second chance. Responses to a slow or paused client hold memory.
	holdsMemory := slices.ContainsFunc(d.Clients, func(c Client) bool { return c.Pace != Fast })
	for _, o := range options {
		matters := d.Hit(reacts[o.option]...) != "" || o.option == SmallMemory && holdsMemory
		if matters && !d.Has(o.option) && !(o.isOurs && hasDefaults) && rng.IntN(2) == 0 {
			d.try(func(next *Day) { next.Options = append(next.Options, o.option) })
		}
	}
	return d
}

// try applies a change if the day stays valid.
func (d *Day) try(change func(*Day)) {
	next := *d
	if change(&next); next.Check() == nil {
		*d = next
	}
}

// drawEvent returns an event that overlaps all others. It may be invalid.
func drawEvent(rng *rand.Rand, d Day) Event {
	var weighted []EventKind
	for _, kind := range slices.Sorted(maps.Keys(traits)) {
		weighted = append(weighted, slices.Repeat([]EventKind{kind}, traits[kind].weight)...)
	}
	seconds := func(least, most int) time.Duration { return time.Duration(least+rng.IntN(most-least+1)) * time.Second }
	e := Event{Kind: pick(rng, weighted...), At: some(rng, d.Members(), 1)}
	t := traits[e.Kind]
	if t.lasts {
		e.From, e.To = seconds(2, 8), seconds(13, 19)
	} else {
		e.From = seconds(4, 10)
		e.To = e.From
	}
	switch {
	case t.reach == allMembers, t.reach == oneOrAll && rng.IntN(5) == 0:
		e.At = d.Members()
	case t.reach == twoMembers && d.Size > 1:
		e.At = some(rng, d.Members(), 2)
	case e.Kind == Rot && d.Has(Standby) && rng.IntN(2) == 0:
		e.At = StandbyName
	}
	return e
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// some returns a random subset of members.
func some(rng *rand.Rand, names string, count int) (subset string) {
	for _, i := range slices.Sorted(slices.Values(rng.Perm(len(names))[:count])) {
		subset += names[i : i+1]
	}
	return subset
}

// Package day describes a bad day: a cluster, its settings, its clients, and what happens to it.
//
// A seed draws a day. Its text is a list of items, such as `rtt=200ms tls leases@a kill@b:4s-14s`.
package day

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Length is the time for which the clients work.
const Length = 24 * time.Second

// Day is everything that distinguishes one run from another. Members have the names a to e, and a leads at first. A string of
// such names is a set of members.
type Day struct {
	// Seed selects the remaining choices, such as the place of damage.
	Seed uint64
	// Size is the number of members.
	Size int
	// Etcd are the members that run etcd in both twins.
	Etcd string
	// RoundTrip is the delay between any two members, and Sync that of each sync.
	RoundTrip, Sync time.Duration
	Options         []Option
	Clients         []Client
	Events          []Event
}

// Option is a property of the place, or a setting of the members.
type Option string

const (
	// Options of both twins.
	SmallMemory Option = "256MiB"
	TLS         Option = "tls"
	Users       Option = "users"
	ShortLog    Option = "short-log" // A member that lags needs a snapshot soon.

	// Options that only Stanchion has.
	AutoJoin Option = "auto-join"
	Priority Option = "priority" // The member a has the highest one.
	Backup   Option = "backup"
	Standby  Option = "standby"
	Limits   Option = "limits"
	Scrub    Option = "scrub" // The scrubber runs every 2 s instead of every 12 hours.
)

// StandbyName is the name of the standby. It is no member.
const StandbyName = "s"

// Client is a program that uses the cluster.
type Client struct {
	Kind ClientKind
	// At is the member that it uses. Without one, it has the endpoints of all.
	At   string
	Pace Pace
}

// ClientKind selects the requests of a client.
type ClientKind string

const (
	Kubernetes ClientKind = "kubernetes"
	Locks      ClientKind = "locks"
	Leases     ClientKind = "leases"
	Large      ClientKind = "large"
	Burst      ClientKind = "burst"
	Uploads    ClientKind = "uploads"
	Lists      ClientKind = "lists"
	TxnRanges  ClientKind = "txn-ranges"
	JSON       ClientKind = "json"
	Reloader   ClientKind = "reloader"
)

var clientKinds = []ClientKind{Kubernetes, Locks, Leases, Large, Burst, Uploads, Lists, TxnRanges, JSON, Reloader}

// Pace is the speed of a client's network.
type Pace string

const (
	Fast   Pace = "fast"
	Slow   Pace = "slow"
	Paused Pace = "paused"
)

// Members returns the names of all members.
func (d Day) Members() string { return "abcde"[:d.Size] }

// Majority returns the number of members that a write needs.
func (d Day) Majority() int { return d.Size/2 + 1 }

// Has returns whether the day has an option.
func (d Day) Has(option Option) bool { return slices.Contains(d.Options, option) }

// Runs returns whether the day has a client of this kind.
func (d Day) Runs(kind ClientKind) bool {
	return slices.ContainsFunc(d.Clients, func(c Client) bool { return c.Kind == kind })
}

// Hit returns the members at which an event of one of these kinds happens.
func (d Day) Hit(kinds ...EventKind) string {
	return d.hitBy(func(kind EventKind) bool { return slices.Contains(kinds, kind) })
}

// Destroyed returns the members whose data an event damages or deletes.
func (d Day) Destroyed() string { return d.hitBy(EventKind.Destroys) }

func (d Day) hitBy(selected func(EventKind) bool) (names string) {
	for _, name := range Each(d.Members() + StandbyName) {
		if slices.ContainsFunc(d.Events, func(e Event) bool { return selected(e.Kind) && strings.Contains(e.At, name) }) {
			names += name
		}
	}
	return names
}

// FirstLeader is the member that leads when the day begins.
const FirstLeader = "a"

// Each returns the names in a set of members.
func Each(names string) []string { return strings.Split(names, "") }

// Forgets returns whether a member votes again after this event, without entries that it has acknowledged.
func (d Day) Forgets(kind EventKind) bool {
	return kind == Rollback || (kind == Wipe || kind == LateMount) && (!d.Has(AutoJoin) || d.Etcd != "")
}

// Check returns an error if the day cannot be played, or if no server could keep its promises on it.
func (d Day) Check() error {
	if !slices.Contains([]int{1, 3, 5}, d.Size) {
		return fmt.Errorf("a cluster has 1, 3 or 5 members, not %d", d.Size)
	}
	if min(d.RoundTrip, d.Sync) < 0 {
		return errors.New("rtt and sync cannot be negative")
	}
	if !isSet(d.Etcd, d.Members()) || len(d.Etcd) == d.Size {
		return fmt.Errorf("etcd=%s must name some of the members %s, but not all", d.Etcd, d.Members())
	}
	if d.Has(Backup) && d.Etcd != "" {
		return errors.New("a backup needs a cluster without etcd, whose leaders archive nothing")
	}
	if d.Has(Standby) && (!d.Has(Backup) || d.Hit(Restore) != "") {
		return errors.New("a standby needs a backup, and cannot follow a restore from a snapshot")
	}
	for i, c := range d.Clients {
		if len(c.At) > 1 || !isSet(c.At, d.Members()) {
			return fmt.Errorf("%s: a client uses one of the members %s, or all", c, d.Members())
		}
		if slices.ContainsFunc(d.Clients[:i], func(other Client) bool { return other.Kind == c.Kind }) {
			return fmt.Errorf("%s: a day has one client of a kind", c)
		}
	}
	runbooks := 0
	for i, e := range d.Events {
		if err := d.checkEvent(e); err != nil {
			return fmt.Errorf("%s: %w", e, err)
		}
		if strings.ContainsAny(e.At, Day{Size: d.Size, Events: d.Events[:i]}.Hit(e.Kind)) {
			return fmt.Errorf("%s: it happens to a member once", e)
		}
		if e.Kind.IsRunbook() {
			runbooks++
		}
	}
	destroyed := strings.TrimSuffix(d.Destroyed(), StandbyName)
	switch {
	case runbooks > 1:
		return errors.New("an operator follows one runbook at a time")
	case destroyed != "" && d.Hit(Restore, PowerCut) != "":
		return errors.New("a restore or a power cut would undo the damage")
	case d.Has(Backup) && d.Hit(PowerCut) != "":
		return errors.New("an archive would keep the writes that a power cut loses")
	case d.Size > 1 && len(destroyed) > d.Size-d.Majority():
		return errors.New("a majority of the members must keep its data")
	}
	return nil
}

func (d Day) checkEvent(e Event) error {
	t, names := traits[e.Kind], d.Members()
	if e.Kind == Rot && d.Has(Standby) {
		names += StandbyName
	}
	fits := map[reach]bool{
		oneMember: len(e.At) == 1, twoMembers: len(e.At) == 2, allMembers: e.At == names, oneOrAll: len(e.At) == 1 || e.At == names,
	}
	switch {
	case !isSet(e.At, names) || !fits[t.reach]:
		return fmt.Errorf("it happens at %s of %s", t.reach, names)
	case t.needsPeers && d.Size == 1:
		return errors.New("it needs several members")
	case t.notOnEtcd && strings.ContainsAny(e.At, d.Etcd):
		return errors.New("it needs a member that runs Stanchion")
	case e.From < 0 || e.To < e.From || e.To > Length:
		return fmt.Errorf("it must begin and end within %s", Length)
	}
	return nil
}

// isSet returns whether the names are among `all`, in their order and without repetitions.
func isSet(names, all string) bool {
	for _, name := range Each(names) {
		_, later, found := strings.Cut(all, name)
		if !found {
			return false
		}
		all = later
	}
	return true
}

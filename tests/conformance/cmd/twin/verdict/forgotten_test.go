package verdict

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/cmd/twin/record"
)

func loss(written, noticed time.Duration) record.Breach {
	return record.Breach{Promise: record.KeptWrites, Written: written * time.Second, Time: noticed * time.Second}
}

func TestWritesMayBeLostOnlyIfAVoterForgetsWhileAnotherIsAway(t *testing.T) {
	for items, mayLose := range map[string]bool{
		"kill@a:4s-9s isolate@b:4s-9s":               false,
		"members=1 rot@a:5s kill@a:6s-9s":            false,
		"rollback@a:5s":                              false,
		"rollback@a:5s kill@a:4s-9s":                 false,
		"rollback@a:5s clock-ahead@b:4s-9s":          false,
		"rollback@a:5s kill@b:4s-9s":                 true,
		"rollback@a:5s kill@b:14s-19s":               false,
		"rollback@b:5s cut@bc:4s-9s":                 true,
		"wipe@a:5s kill@b:4s-9s":                     true,
		"auto-join wipe@a:5s kill@b:4s-9s":           false,
		"auto-join rollback@a:5s isolate@c:4s-9s":    true,
		"auto-join late-mount@a:5s-9s pause@c:4s-9s": false,
	} {
		both := twins(t, items)
		both.Ours.Breaches = []record.Breach{loss(4, 20)}
		require.Equal(t, mayLose, both.broken(false) == nil, items)
		require.Equal(t, mayLose, both.Judge(false).Omitted != nil, items)
	}
}

func TestAWriteMayBeLostOnlyIfAMajorityLacksIt(t *testing.T) {
	late := loss(1, 24)
	late.WriteTime = 7 * time.Second
	for _, c := range []struct {
		items   string
		loss    record.Breach
		mayLose bool
	}{
		{"slow-disk@b:8s-14s wipe@a:10s", loss(1, 24), false},
		{"slow-disk@b:8s-14s wipe@a:10s", loss(7, 24), true},
		{"slow-disk@b:8s-14s wipe@a:10s", late, true},
		{"slow-disk@b:2s-14s wipe@a:10s", loss(3, 24), false},
		{"hung-db@b:2s-14s wipe@a:10s", loss(3, 24), true},
		{"hung-disk@b:2s-14s wipe@a:10s", loss(3, 24), true},
		{"cut@bc:2s-14s wipe@a:10s", loss(3, 24), false},
		{"cut@ab:2s-14s wipe@a:10s", loss(3, 24), true},
		{"cut@bc:2s-14s pause@a:2s-4s wipe@a:12s", loss(5, 24), true},
		{"kill@b:1s-3s wipe@a:10s", loss(2, 24), false},
		{"kill@b:1s-3s pause@b:4s-14s wipe@a:10s", loss(2, 24), true},
		{"members=5 kill@b:4s-14s wipe@a:10s", loss(5, 24), false},
		{"members=5 kill@b:4s-14s kill@c:4s-14s wipe@a:10s", loss(5, 24), true},
		{"late-mount@a:4s-16s kill@b:12s-18s", loss(6, 24), false},
		{"late-mount@a:4s-16s kill@b:12s-18s", loss(13, 24), true},
	} {
		both := twins(t, c.items)
		both.Ours.Breaches = []record.Breach{c.loss, {Promise: record.ExclusiveLocks, Time: 23 * time.Second}}
		if c.mayLose {
			require.Empty(t, both.broken(false), c)
		} else {
			require.Contains(t, both.broken(false), keeps(record.KeptWrites), c)
		}
	}
}

func TestAnAmnesiaExcusesOnlyWhatFollowsFromAForgottenWrite(t *testing.T) {
	later := func(promise record.Promise) record.Breach {
		return record.Breach{Promise: promise, Time: 20 * time.Second}
	}
	ifRepeated := func(promise record.Promise) []Rule { return []Rule{{Safe, string(promise), false}} }
	for name, c := range map[string]struct {
		breaches []record.Breach
		rules    []Rule
	}{
		"a consequence":   {[]record.Breach{loss(4, 20), later(record.CompleteWatches)}, nil},
		"without a loss":  {[]record.Breach{later(record.CompleteWatches)}, ifRepeated(record.CompleteWatches)},
		"a later write":   {[]record.Breach{loss(10, 20)}, ifRepeated(record.KeptWrites)},
		"an earlier loss": {[]record.Breach{loss(4, 20), loss(1, 2)}, []Rule{keeps(record.KeptWrites)}},
		"a preloaded key": {[]record.Breach{loss(4, 20), loss(0, 20)}, []Rule{keeps(record.KeptWrites)}},
		"a wrong value":   {[]record.Breach{loss(4, 20), later(record.RightValues)}, []Rule{keeps(record.RightValues)}},
		"unequal data":    {[]record.Breach{loss(4, 20), later(record.EqualData)}, []Rule{keeps(record.EqualData)}},
	} {
		both := twins(t, "rollback@a:5s kill@b:3s-9s")
		both.Ours.Breaches = c.breaches
		require.Equal(t, c.rules, both.broken(false), name)
	}
}

func TestOnlyAMemberThatWasAwayWithForgottenWritesMayStayLost(t *testing.T) {
	for member, mayStay := range map[string]bool{"a": true, "b": false, "c": false} {
		both := twins(t, "auto-join rollback@b:8s kill@a:8s-17s")
		both.Ours.Calls = []record.Call{call(record.Recovery, member, 24, 49, record.TimedOut)}
		both.Ours.Breaches = []record.Breach{{Promise: record.Whole, Member: member}}
		require.Equal(t, []Rule{keeps(record.Whole), healsItself}, both.broken(false))
		both.Ours.Breaches = append(both.Ours.Breaches, loss(7, 20))
		require.Equal(t, mayStay, both.broken(false) == nil, member)
		require.Equal(t, mayStay, len(both.Judge(false).Omitted) == 2, member)
	}
}

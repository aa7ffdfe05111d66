package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/play"
	"stanchion.invalid/conformance/cmd/twin/verdict"
	"stanchion.invalid/conformance/internal/harness"
)

// playable is broken if a twin fails before its day begins, or if the judge cannot cause an event.
var playable = verdict.Rule{Verdict: verdict.Safe, Text: "the day can be played"}

// shown is the number of findings that are printed for a day. One fault usually hits many calls.
const shown = 6

// trial tries days, and reports their findings.
type trial struct {
	judge *harness.Judge
	// lanes has an element for each day that is being played.
	lanes    chan struct{}
	plays    atomic.Int64
	coverage coverage
}

func newTrial(j *harness.Judge) *trial {
	return &trial{judge: j, lanes: make(chan struct{}, *lanes)}
}

// try plays a day. It fails if a finding is certain or repeats.
func (t *trial) try(d day.Day) {
	result, dir := t.play(d, true)
	// A play that has failed judges nothing, so it does not count as the first one.
	for n := 0; n <= *repeats && isUnplayed(result); n++ {
		t.judge.Say("seed %d is played again:%s", d.Seed, list("", result.New))
		discard(dir)
		result, dir = t.play(d, true)
	}
	// A run without sick members looks for rare reactions, which would not repeat.
	confirmed := slices.DeleteFunc(slices.Clone(result.New), func(f verdict.Finding) bool { return *sick || f.Rule != verdict.OnlySickReact })
	// isUndecided: a repetition was too busy to refute the findings, or could not be played.
	isUndecided := false
	if isUnplayed(result) {
		confirmed = result.New
	} else if len(confirmed) == 0 {
		confirmed = verdict.Confirm(result.New, *repeats, func(open []verdict.Finding) []verdict.Finding {
			last := repeat(open, func() verdict.Result {
				again, kept := t.replay(d, open)
				dir = cmp.Or(kept, dir)
				return again
			})
			isUndecided = isUndecided || last.Busy > 0 || isUnplayed(last)
			return last.New
		})
	}
	if isUnplayed(result) || isUndecided && len(confirmed) == 0 {
		t.coverage.add(day.Length)
	} else {
		t.coverage.add(result.Busy)
	}
	if len(confirmed) == 0 {
		remarks := list("did not repeat: ", result.New)
		if isUndecided {
			remarks = list("not judged, because a repetition was too busy or has failed: ", result.New)
		}
		if result.Busy > 0 {
			remarks += fmt.Sprintf("\n         for %s of %s, the machine was too busy to judge times and reports", result.Busy, day.Length)
		}
		for _, omitted := range result.Omitted {
			remarks += "\n         not judged: " + omitted
		}
		t.judge.Check(nil, "seed %d: %s%s", d.Seed, d, remarks)
		discard(dir)
		return
	}
	report := fmt.Sprintf("%s\n         logs and records: %s\n         repeat: %s", list("", confirmed), dir, command(d))
	t.judge.Check(errors.New(report), "seed %d: %s", d.Seed, d)
	if *shrinks {
		t.judge.Say("seed %d shrinks for its first finding to: %s", d.Seed, command(t.shrink(d, confirmed[0])))
	}
}

// play plays a day on Stanchion, and at the same time on etcd if that is wanted. It returns the directory with the logs.
func (t *trial) play(d day.Day, withEtcd bool) (verdict.Result, string) {
	t.lanes <- struct{}{}
	defer func() { <-t.lanes }()
	dir := t.judge.Temp(fmt.Sprintf("%d-%d", d.Seed, t.plays.Add(1)))
	if *keeps {
		// Members append to their logs, so an earlier run needs another directory.
		dir, _ = filepath.Abs(fmt.Sprintf("twin-%s-%d", filepath.Base(dir), time.Now().UnixMilli()))
	}
	twins := verdict.Twins{Day: d}
	var ours, theirs error
	var both sync.WaitGroup
	both.Go(func() { twins.Ours, ours = play.Run(d, harness.Ours, filepath.Join(dir, "stanchion")) })
	if withEtcd {
		both.Go(func() { twins.Etcd, theirs = play.Run(d, play.Etcd, filepath.Join(dir, "etcd")) })
	}
	both.Wait()
	theirs = errors.Join(theirs, os.WriteFile(filepath.Join(dir, "items"), []byte(d.String()+"\n"), 0o644))
	result := twins.Judge(*times)
	for twin, err := range map[string]error{"Stanchion": ours, "etcd": theirs} {
		if err != nil {
			result.New = append(result.New, verdict.Finding{Rule: playable, Subject: twin, Detail: err.Error()})
		}
	}
	return result, dir
}

// repeat returns a repetition. One without the open findings gets a second attempt if it was busy or could not be played.
func repeat(open []verdict.Finding, play func() verdict.Result) verdict.Result {
	result := play()
	if (result.Busy > 0 || isUnplayed(result)) && !confirms(result, open) {
		return play()
	}
	return result
}

// confirms returns whether a play has a certain finding, or repeats an open one.
func confirms(r verdict.Result, open []verdict.Finding) bool {
	return slices.ContainsFunc(r.New, func(f verdict.Finding) bool { return isCertain(f) || slices.ContainsFunc(open, f.IsLike) })
}

// replay plays a day in search of some findings. It omits etcd if they need no comparison.
// It returns the directory with the logs only if the play confirms a finding.
func (t *trial) replay(d day.Day, wanted []verdict.Finding) (verdict.Result, string) {
	needsEtcd := func(f verdict.Finding) bool { return f.Rule.Verdict == verdict.NeverWorse || f.Rule == playable }
	result, dir := t.play(d, slices.ContainsFunc(wanted, needsEtcd))
	if !confirms(result, wanted) {
		discard(dir)
		return result, ""
	}
	return result, dir
}

// shrink returns the day with the fewest items that still has a finding. One repetition confirms each step.
func (t *trial) shrink(d day.Day, f verdict.Finding) day.Day {
	return day.Shrink(d, *lanes, func(days []day.Day) []bool {
		failed := make([]bool, len(days))
		var all sync.WaitGroup
		for i, smaller := range days {
			t.judge.Say("shrinking seed %d: trying %q", d.Seed, smaller)
			shows := func() bool {
				result, dir := t.replay(smaller, []verdict.Finding{f})
				if !slices.ContainsFunc(result.New, isCertain) {
					discard(dir)
				}
				return slices.ContainsFunc(result.New, f.IsLike)
			}
			all.Go(func() { failed[i] = shows() && (f.Rule.IsCertain || shows()) })
		}
		all.Wait()
		return failed
	})
}

// isUnplayed returns whether a play has failed without a finding that counts anyway.
func isUnplayed(r verdict.Result) bool {
	return slices.ContainsFunc(r.New, func(f verdict.Finding) bool { return f.Rule == playable }) && !slices.ContainsFunc(r.New, isCertain)
}

func isCertain(f verdict.Finding) bool { return f.Rule.IsCertain }

// command returns the command that repeats a day in any directory.
func command(d day.Day) string {
	program, _ := os.Executable() // Linux always knows it.
	words := []string{
		"CONFORMANCE_ROOT=" + harness.Root(), "CONFORMANCE_BINARY=" + harness.Binary(), program, "-shrink=false", fmt.Sprint("-seed=", d.Seed),
	}
	if !*times {
		words = append(words, "-times=false")
	}
	if !*sick {
		words = append(words, "-sick=false")
	}
	if items := d.Items(); len(items) > 0 {
		return strings.Join(append(words, items...), " ")
	}
	return strings.Join(append(words, fmt.Sprint("members=", d.Size)), " ")
}

// list returns one line for each of the first findings.
func list(label string, findings []verdict.Finding) (lines string) {
	for _, f := range findings[:min(shown, len(findings))] {
		lines += fmt.Sprintf("\n         %s%.900s", label, f)
	}
	if len(findings) > shown {
		lines += fmt.Sprintf("\n         and %d more", len(findings)-shown)
	}
	return lines
}

// discard deletes the logs of a play. The judge's directory is deleted at the end in any case.
func discard(dir string) {
	if !*keeps {
		_ = os.RemoveAll(dir)
	}
}

// Plays random bad days on Stanchion and on etcd 3.7 at the same time, and judges Stanchion's twin.
//
//	day      draws a day from a seed, writes and reads its items, and shrinks it
//	play     plays a day on one twin, with real processes
//	record   has the observations of a play
//	verdict  turns the records of both twins into findings
//
// This package repeats and shrinks the days that have findings. tests/conformance/README.md describes the options.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/play"
	"stanchion.invalid/conformance/internal/harness"
)

var (
	seed     = flag.Uint64("seed", 0, "seed of the first day (default: from CONFORMANCE_SEED, or random)")
	duration = flag.Duration("for", 20*time.Minute, "time after which no further day begins; 0 plays one day")
	lanes    = flag.Int("lanes", 2, "number of days at the same time")
	times    = flag.Bool("times", true, "compare the times of calls that succeed")
	repeats  = flag.Int("repeats", 3, "number of repetitions in which a finding can appear a second time")
	shrinks  = flag.Bool("shrink", true, "shrink a day that fails")
	sick     = flag.Bool("sick", true, "draw bad disks, cut links and pauses too; without them, one reaction to a sickness fails the day")
	keeps    = flag.Bool("keep", false, "keep the logs and records of all plays in the current directory")
)

func main() {
	play.Serve()
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: judge-twin [OPTION...] [ITEM...]\nPlays days from seeds, or the one day that the items describe.")
		flag.PrintDefaults()
	}
	flag.Parse()
	harness.Run("twin", func(j *harness.Judge) error {
		if *lanes < 1 || *repeats < 1 {
			return errors.New("-lanes and -repeats must be at least 1")
		}
		if os.Geteuid() != 0 {
			return errors.New("this judge needs root, to create namespaces and mount file systems")
		}
		if _, err := exec.LookPath(harness.Binary()); err != nil {
			return fmt.Errorf("%w; build the server with `cargo build --release`, or set CONFORMANCE_BINARY", err)
		}
		if _, err := exec.LookPath(harness.Tool(play.Etcd, "etcd")); err != nil {
			return fmt.Errorf("%w; run `./setup twin` and this judge in tests/conformance", err)
		}
		t := newTrial(j)
		if flag.NArg() == 0 {
			// Runs with neighbouring values of CONFORMANCE_SEED have no day in common.
			explore(t, cmp.Or(*seed, harness.Seed()*10_000, 1+rand.Uint64N(1e9)))
		} else {
			d, err := day.Parse(*seed, flag.Args())
			if err != nil {
				return err
			}
			t.try(d)
		}
		fmt.Println("twin:", &t.coverage)
		return t.coverage.check(*times)
	})
}

// explore tries the days of consecutive seeds until the time is over.
func explore(t *trial, first uint64) {
	t.judge.Say("days from seed %d for %s", first, *duration)
	end := time.Now().Add(*duration)
	var omitted []day.EventKind
	if !*sick {
		omitted = day.Sicknesses
	}
	var begun atomic.Uint64
	var workers sync.WaitGroup
	for range *lanes {
		workers.Go(func() {
			for n := begun.Add(1) - 1; n == 0 || time.Now().Before(end); n = begun.Add(1) - 1 {
				t.try(day.Draw(first+n, omitted...))
			}
		})
	}
	workers.Wait()
}

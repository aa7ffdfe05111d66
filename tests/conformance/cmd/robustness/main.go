// Runs etcd's robustness suite against Stanchion: clusters under load and faults, whose history must be linearizable and whose
// watches must be complete. The seed selects the order of the scenarios, their traffic and their faults. Arguments are the names
// of scenarios to run instead of all. No further scenario starts after ROBUSTNESS_SECONDS.
package main

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/internal/gotest"
	"stanchion.invalid/conformance/internal/harness"
)

// attempts is the number of runs of a scenario if the linearizability checker runs out of time.
const attempts = 4

func main() {
	harness.Run("robustness", func(j *harness.Judge) error {
		program := filepath.Join(harness.Root(), ".work", "etcd-tests", "scenario", "scenario.test")
		names, err := gotest.List(program)
		if err != nil {
			return err
		}
		total := len(names)
		if chosen := os.Args[1:]; len(chosen) > 0 {
			names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(chosen, name) })
		}
		if len(names) == 0 {
			return fmt.Errorf("no scenario is named %s", strings.Join(os.Args[1:], " or "))
		}
		runner, err := gotest.NewRunner(j)
		if err != nil {
			return err
		}
		unnamed := total - len(names)
		j.Say("seed %d", harness.Seed())
		random := rand.New(rand.NewPCG(harness.Seed(), 0))
		random.Shuffle(len(names), func(a, b int) { names[a], names[b] = names[b], names[a] })
		for longest, began := harness.Seconds("ROBUSTNESS_SECONDS"), time.Now(); len(names) > 0 && time.Since(began) < longest; names = names[1:] {
			started := time.Now()
			history, err := run(j, runner, program, names[0])
			j.Check(err, "%s, %.0f s: %s", names[0], time.Since(started).Seconds(), history)
		}
		j.Say("left out %d of %d tests: %d not named, %d after ROBUSTNESS_SECONDS", unnamed+len(names), total, unnamed, len(names))
		return nil
	})
}

var described = regexp.MustCompile(`history: (.*)`)

// run repeats a scenario until the checker decides, with another history each time. It returns a description of the history.
func run(j *harness.Judge, runner *gotest.Runner, program, name string) (string, error) {
	for attempt := range uint64(attempts) {
		// A scenario that runs alone gets the same seed.
		seed := (harness.Seed()+attempt)<<32 | uint64(crc32.ChecksumIEEE([]byte(name)))
		out, err := runner.Run(program, name, fmt.Sprintf("-seed=%d", int64(seed)), "-reports="+j.Temp("reports"))
		history := ""
		if found := described.FindStringSubmatch(out); found != nil {
			history = found[1]
		}
		if !errors.Is(err, gotest.ErrSkipped) {
			return history, err
		}
		j.Say("undecided %s: the linearizability checker ran out of time for %s", name, history)
	}
	return "", fmt.Errorf("undecided in %d attempts", attempts)
}

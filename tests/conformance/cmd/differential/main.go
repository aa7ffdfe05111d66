// The differential judge sends random requests of the whole API to etcd and Stanchion. Every field of the
// responses must be equal, except for times, sizes and random ids. allowed.go lists further allowed
// differences.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

var (
	seed   = flag.Uint64("seed", 1, "seed of the first round; each round takes the next one")
	rounds = flag.Int("rounds", 32, "rounds, each on a fresh pair of members")
	// Rounds with users have the same seeds as the first rounds.
	userRounds = flag.Int("user-rounds", 16, "rounds with authentication on")
	requests   = flag.Int("requests", 6600, "requests in a round")
	// After a difference, the contents of the stores often differ, too.
	maxFound = flag.Int("differences", 3, "differences after which a round ends")
	only     = flag.String("scenario", "", "the one scenario to play, or none")
	parallel = flag.Int("parallel", 8, "rounds at the same time")
	verbose  = flag.Bool("v", false, "print the answer of etcd to each odd call")
	// The first round has the seed CONFORMANCE_SEED.
	streamRounds = flag.Int("stream-rounds", 5, "rounds of concurrent streams")
)

func main() {
	flag.Parse()
	harness.Run("differential", func(j *harness.Judge) error {
		if *rounds+*userRounds > 0 {
			generated(j)
		}
		if *only != "none" {
			scripted(j, *only)
		}
		if *only == "" || *only == concurrentScenario {
			concurrentStreams(j)
		}
		if *only == "" {
			return checkDefects(j)
		}
		return nil
	})
}

// generated runs the rounds with random requests.
func generated(j *harness.Judge) {
	began := time.Now()
	type task struct {
		seed  uint64
		users bool
	}
	queue := make(chan task)
	var lock sync.Mutex
	var wait sync.WaitGroup
	total, byMethod := 0, map[string]int{}
	for range *parallel {
		wait.Add(1)
		go func() {
			defer wait.Done()
			for t := range queue {
				s := t.seed
				r := playRound(j, s, t.users)
				lock.Lock()
				total += r.sent
				for m, n := range r.byMethod {
					byMethod[m] += n
				}
				var err error
				if len(r.found) > 0 {
					err = r.found[0]
				}
				j.Check(err, "seed %d%s: %d requests", s, withUsers[t.users], r.sent)
				if err != nil {
					shrink(j, s, t.users)
				}
				for _, more := range r.found[min(1, len(r.found)):] {
					j.Say("also: %v", more)
				}
				lock.Unlock()
			}
		}()
	}
	var tasks []task
	for i := range *rounds {
		tasks = append(tasks, task{seed: *seed + uint64(i)})
	}
	for i := range *userRounds {
		tasks = append(tasks, task{seed: *seed + uint64(i), users: true})
	}
	for _, task := range harness.Some(tasks) {
		queue <- task
	}
	close(queue)
	wait.Wait()
	took := time.Since(began)
	j.Say("%d requests in %.1f s (%.0f/s)", total, took.Seconds(), float64(total)/took.Seconds())
	for _, m := range slices.Sorted(maps.Keys(byMethod)) {
		j.Say("  %7d %s", byMethod[m], m)
	}
	for _, d := range allowedDifferences {
		j.Say("  allowed %d times: %s: %s", allowedCount[d.name], d.name, d.reason)
	}
}

// stillness is the longest pause of the machine with a valid result. etcd cancels a request after seven
// seconds.
const stillness = 3 * time.Second

var withUsers = map[bool]string{true: " with users"}

func newRound(s uint64, withUsers bool) *round {
	r := &round{seed: s, gen: newGenerator(s), byMethod: map[string]int{}}
	if withUsers {
		r.gen.users = &users{passwords: map[string]string{}}
	}
	return r
}

func playRound(j *harness.Judge, s uint64, users bool) (r *round) {
	_ = harness.WhileItRuns(stillness, func(try int) error {
		r = play(j.Temp(fmt.Sprintf("%d%s-%d", s, withUsers[users], try)), newRound(s, users))
		return errors.Join(r.found...)
	})
	return r
}

func play(dir string, r *round) *round {
	p, err := startPair(dir)
	if err != nil {
		r.report(err)
		return r
	}
	defer p.stop()
	r.pair = p
	ctx, cancel := context.WithTimeout(context.Background(), 20*harness.Patience)
	defer cancel()
	r.run(ctx, *requests)
	return r
}

// Compares the v2 API with that of etcd 3.4.23. Random requests go to both servers in the same order, and status, headers
// and JSON must be equal.
//
// Both servers use one index for each successful write. etcd has used some for its members before, so the indexes differ
// by a constant, which the judge measures at the start and then requires.
package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"

	"stanchion.invalid/conformance/internal/harness"
)

// requestsTotal is the number of random requests of a complete run.
const requestsTotal = 200_000

// lanes is the number of pairs of servers that are compared at the same time.
const lanes = 4

func main() {
	seed := flag.Uint64("seed", harness.Seed(), "seed of the random requests")
	requests := flag.Int("requests", harness.Share(requestsTotal), "number of random requests")
	onlyCosts := flag.Bool("costs", false, "only compare the costs of waiting requests and TTLs")
	only := flag.String("script", "", "only run the fixed series of requests with this name")
	flag.Parse()
	harness.Run("v2", func(j *harness.Judge) error {
		if *onlyCosts {
			return costs(j)
		}
		if *only != "" {
			return runScripts(j, *only)
		}
		var running sync.WaitGroup
		for lane := range min(lanes, *requests) {
			running.Go(func() {
				laneSeed := *seed*lanes + uint64(lane)
				err := compareRandom(j, lane, laneSeed, *requests/lanes)
				j.Check(err, "%d random requests, seed %d", *requests/lanes, laneSeed)
			})
		}
		running.Wait()
		if err := compareClients(j); err != nil {
			return err
		}
		said, err := patroni(j)
		j.Check(err, "%s", said)
		return runScripts(j, "")
	})
}

// runScripts runs the script with this name, or all of them.
func runScripts(j *harness.Judge, only string) error {
	if only == "" || only == "mixed" {
		j.Check(mixed(j), "members of etcd 3.7 apply the writes")
	}
	if only == "" || only == "members" {
		j.Check(memberLists(j), "members")
	}
	for _, script := range scripts {
		if only != "" && only != script.name {
			continue
		}
		pair, err := startPair(j, script.name)
		if err != nil {
			return err
		}
		j.Check(script.run(pair), "%s", script.name)
		pair.kill()
	}
	return nil
}

func compareRandom(j *harness.Judge, lane int, seed uint64, requests int) error {
	pair, err := startPair(j, fmt.Sprintf("lane-%d", lane))
	if err != nil {
		return err
	}
	defer pair.kill()
	random := generator{Rand: rand.New(rand.NewPCG(seed, 2)), pair: pair}
	for range requests {
		if err := random.step(); err != nil {
			return fmt.Errorf("%w\nbefore it:\n%s", err, pair.recent())
		}
	}
	return nil
}

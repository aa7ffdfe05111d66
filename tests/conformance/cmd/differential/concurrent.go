// This file runs the scenario "concurrent streams" on both sides. The package streams has its load and its checks.

package main

import (
	"errors"
	"fmt"
	"sync"

	"stanchion.invalid/conformance/cmd/differential/streams"
	"stanchion.invalid/conformance/internal/harness"
)

const concurrentScenario = "concurrent streams"

func concurrentStreams(j *harness.Judge) {
	for round := range uint64(harness.Share(*streamRounds)) {
		seed := harness.Seed() + round
		var results [2][]streams.Result
		var wait sync.WaitGroup
		for side, release := range releases {
			wait.Go(func() { results[side] = playStreams(j, release, seed) })
		}
		wait.Wait()
		for side, name := range sideNames {
			for _, r := range results[side] {
				j.Check(r.Err, "%s, seed %d, %s, %s: %d responses on %d streams, %.1f s",
					concurrentScenario, seed, name, r.Phase, r.Responses, r.Streams, r.Took.Seconds())
			}
		}
	}
}

func playStreams(j *harness.Judge, release string, seed uint64) (results []streams.Result) {
	_ = harness.WhileItRuns(streams.Stillness, func(try int) (err error) {
		if try > 1 {
			j.Say("%s, seed %d: the machine has paused, so %s runs again", concurrentScenario, seed, release)
		}
		results = streams.Run(j.Temp("streams", fmt.Sprintf("%d-%s-%d", seed, release, try)), release, seed)
		for _, result := range results {
			err = errors.Join(err, result.Err)
		}
		return err
	})
	return results
}

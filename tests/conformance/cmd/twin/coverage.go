package main

// The share of a run in which the machine was idle enough to judge times and reports.

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
)

// coverage counts the days of a run, and the time of them that was judged.
type coverage struct{ days, judged atomic.Int64 }

// add counts a day, of which the given time was not judged.
func (c *coverage) add(missed time.Duration) {
	c.days.Add(1)
	c.judged.Add(int64(day.Length - missed))
}

// percent needs at least one day.
func (c *coverage) percent() int64 {
	return 100 * c.judged.Load() / (c.days.Load() * int64(day.Length))
}

func (c *coverage) String() string {
	return fmt.Sprintf("judged %d %% of the time of %d days", c.percent(), c.days.Load())
}

// check returns an error if a run with times has judged less than half.
func (c *coverage) check(comparesTimes bool) error {
	if comparesTimes && c.percent() < 50 {
		return errors.New("less than half was judged; use an idle machine, fewer lanes or -times=false")
	}
	return nil
}

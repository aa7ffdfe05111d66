package main

// The rate of the client with all endpoints. Its writers do not pause, and one case runs at a time.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

const (
	// recovery is the time after which these parts of the rate must have returned.
	recovery                 = requestTimeout + 2*time.Second
	withBadDisk, withCutLink = 0.85, 0.7
)

// rates has the puts per second before a fault and after the recovery, and the failed puts until then.
type rates struct {
	before, during float64
	failed         int64
	// streams is the first fault of a watch or a lease.
	streams error
}

func measure(j *harness.Judge, s scenario) (r rates, err error) {
	err = play(j.Temp(s.name), s, 0, func(t *trial) error {
		time.Sleep(2 * time.Second)
		r.before = t.load.rate(5 * time.Second)
		failed := t.load.failed.Load()
		defer s.fault(t.cluster)()
		time.Sleep(recovery)
		r.during = t.load.rate(5 * time.Second)
		r.failed, r.streams = t.load.failed.Load()-failed, context.Cause(t.sound)
		return nil
	})
	return r, err
}

func judgeRates(j *harness.Judge, selected []scenario) {
	for _, s := range selected {
		if s.share == 0 {
			continue
		}
		r, err := measure(j, s)
		err = errors.Join(err, r.streams, expect(r.before > 0 && r.during >= s.share*r.before, "less than %.0f %%", 100*s.share))
		j.Check(err, "%s: %.0f of %.0f puts/s after %v", s.name, r.during, r.before, recovery)
	}
}

// table prints the rates of Stanchion and etcd for the lasting faults.
func table(j *harness.Judge, selected []scenario) error {
	fmt.Println("| case | puts/s before | from 9 to 14 s | failed | etcd: before | from 9 to 14 s | failed |\n|---|--:|--:|--:|--:|--:|--:|")
	for _, ours := range selected {
		if ours.verdict != nil {
			continue
		}
		theirs, row := ours, "| "+ours.text+" |"
		theirs.name, theirs.etcds, theirs.flag = ours.name+"-etcd", 3, ""
		for _, s := range []scenario{ours, theirs} {
			r, err := measure(j, s)
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			row += fmt.Sprintf(" %.0f | %.0f | %d |", r.before, r.during, r.failed)
		}
		fmt.Println(row)
	}
	return nil
}

// Tests the gRPC proxy: it must answer random requests like a member, 1,000 clients watch through it while members are killed,
// and etcd's own end-to-end tests run with a proxy in front of each member. No further test starts after PROXY_SECONDS.
// Arguments are the names of tests to run instead. The argument `differential` runs only the random requests, and a second one
// names a release of etcd for the members.
// The argument `figures` compares the CPU time and the memory of this proxy with those of etcd's.
package main

import (
	"os"
	"path/filepath"

	"stanchion.invalid/conformance/internal/gotest"
	"stanchion.invalid/conformance/internal/harness"
)

func main() {
	harness.Run("proxy", func(j *harness.Judge) error {
		names := os.Args[1:]
		if len(names) == 1 && names[0] == "figures" {
			return figures(j)
		}
		if len(names) == 0 || names[0] == "differential" {
			release := harness.Ours
			if len(names) == 2 {
				release = names[1]
			}
			said, err := differential(j.Temp("differential"), release)
			j.Check(err, "differential, seed %d: %s", harness.Seed(), said)
			if len(names) > 0 {
				return nil
			}
			j.Check(pastWithoutProgress(j.Temp("old")), "past events of etcd 3.4")
			said, err = watchThroughFailures(j.Temp("watchers"))
			j.Check(err, "watchers: %s", said)
		}
		var suites []gotest.Suite
		for _, name := range []string{"common", "e2e"} {
			suites = append(suites, gotest.Suite{
				Program: filepath.Join(harness.Root(), ".work", "etcd-tests", name+"-proxy", name+".test"),
				Args:    []string{"-test.skip=" + gotest.Skip()}, Excluded: gotest.Excluded,
			})
		}
		return gotest.RunAll(j, "PROXY_SECONDS", names, suites...)
	})
}

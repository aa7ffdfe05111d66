// Runs etcd's own end-to-end tests against Stanchion's server and tools, in an order that the seed selects. Arguments are the
// names of tests to run instead. No further test starts after ETCD_TESTS_SECONDS.
package main

import (
	"os"
	"path/filepath"

	"stanchion.invalid/conformance/internal/gotest"
	"stanchion.invalid/conformance/internal/harness"
)

func main() {
	harness.Run("etcd-tests", func(j *harness.Judge) error {
		var suites []gotest.Suite
		for _, name := range []string{"common", "e2e"} {
			suites = append(suites, gotest.Suite{
				Program: filepath.Join(harness.Root(), ".work", "etcd-tests", name, name+".test"),
				Args:    []string{"-test.skip=" + gotest.Skip()}, Excluded: gotest.Excluded,
			})
		}
		return gotest.RunAll(j, "ETCD_TESTS_SECONDS", os.Args[1:], suites...)
	})
}

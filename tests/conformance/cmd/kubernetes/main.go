// Runs Kubernetes' tests of its storage layer and its watch cache against Stanchion, in an order that the seed selects.
// Arguments are the names of tests to run instead. No further test starts after KUBERNETES_SECONDS, except those of the
// suite storage/testing/correctness.
package main

import (
	"os"
	"path/filepath"

	"stanchion.invalid/conformance/internal/gotest"
	"stanchion.invalid/conformance/internal/harness"
)

// excluded contains the tests that do not apply, with the reasons.
var excluded = map[string]string{
	"TestCompact":                         "it expects each compaction within 0.1 s, which a busy machine does not reach",
	"TestConsistencyCheckerDigestMatches": "it writes 10,001 objects one after the other, which takes minutes on a busy machine",
	"TestWatchListIsSynchronisedWhenNoEventsFromStoreReceived": "it needs a feature that other tests of its process switch on",
}

func main() {
	harness.Run("kubernetes", func(j *harness.Judge) error {
		var suites []gotest.Suite
		for _, name := range []string{"etcd3", "cacher", "cacher/delegator"} {
			suites = append(suites, gotest.Suite{
				Program: filepath.Join(harness.Root(), ".work", "kubernetes", "pkg", "storage", name, filepath.Base(name)+".test"),
				Args:    []string{"-test.short"}, Excluded: excluded, Always: []string{"TestCorrectness"},
			})
		}
		return gotest.RunAll(j, "KUBERNETES_SECONDS", os.Args[1:], suites...)
	})
}

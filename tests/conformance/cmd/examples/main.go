// Tests the example programs in Go and Python during faults. Most tests are part of the Rust workspace, because they
// also test the programs in Rust. The others use `stanchion demo-cluster --json` from Go and Python.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"stanchion.invalid/conformance/internal/harness"
)

var result = regexp.MustCompile(`(?m)^test (\S+) \.\.\. (ok|FAILED)$`)

// withDemoCluster runs tests that start their own cluster.
func withDemoCluster(program string, args ...string) error {
	cmd := exec.Command(filepath.Join(harness.Root(), ".work", program), args...)
	cmd.Env = append(os.Environ(), "STANCHION="+harness.Binary())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func main() {
	harness.Run("examples", func(j *harness.Judge) error {
		j.Check(withDemoCluster("bin/examples/lock.test", "-test.timeout=5m"), "the test in Go")
		j.Check(withDemoCluster("python/bin/python", filepath.Join(harness.Root(), "../../examples/tests/test_election.py")), "the tests in Python")
		// With the whole workspace, cargo selects the same features as in other tests, and compiles nothing again.
		cmd := exec.Command("cargo", "test", "--workspace", "--locked", "--test=faults", "--", "--ignored", "_in_")
		cmd.Dir = filepath.Join(harness.Root(), "..", "..")
		out, err := cmd.CombinedOutput()
		results := result.FindAllSubmatch(out, -1)
		for _, result := range results {
			var failure error
			if string(result[2]) != "ok" {
				failure = errors.New("see the output below")
			}
			j.Check(failure, "%s", result[1])
		}
		if err != nil || len(results) == 0 {
			j.Say("%s", out)
			return errors.Join(err, errors.New("the tests have not passed"))
		}
		return nil
	})
}

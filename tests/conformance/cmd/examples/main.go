// Tests the example programs in Go and Python during faults. The tests are part of the Rust workspace, because they
// also test the programs in Rust.
package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"stanchion.invalid/conformance/internal/harness"
)

var result = regexp.MustCompile(`(?m)^test (\S+) \.\.\. (ok|FAILED)$`)

func main() {
	harness.Run("examples", func(j *harness.Judge) error {
		// With the whole workspace, cargo selects the same features as in other tests, and compiles nothing again.
		cmd := exec.Command("cargo", "test", "--workspace", "--locked", "--test=faults", "--", "--ignored", "_in_")
		cmd.Dir = filepath.Join(harness.Root(), "..", "..")
		cmd.Env = append(os.Environ(), "STANCHION="+harness.Binary())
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

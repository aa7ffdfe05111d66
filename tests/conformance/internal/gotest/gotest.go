// Package gotest runs compiled Go tests of etcd, each in a network of its own, because they use fixed ports.
package gotest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// limit is the longest time of one test, which may contain many cases.
const limit = 10 * time.Minute

// ErrSkipped means that a test has decided that it does not apply.
var ErrSkipped = errors.New("skipped")

// Runner starts tests with Stanchion's programs.
type Runner struct {
	judge *harness.Judge
	// bin is the folder in which the tests look for the server and the tools.
	bin string
	// namespaces are the options of `unshare` for a network and, if that is allowed, a process table.
	namespaces []string
	// inMemory puts the files of a test on a tmpfs.
	inMemory bool
}

// NewRunner prepares the programs. It fails if the tests cannot run here.
func NewRunner(j *harness.Judge) (*Runner, error) {
	spaces, err := namespaces()
	if err != nil {
		return nil, fmt.Errorf("cannot create a network namespace: %w; run this judge as root, and in a container with --privileged", err)
	}
	bin, err := programs(j)
	return &Runner{judge: j, bin: bin, namespaces: spaces}, err
}

// programs creates the folder with the server and the tools.
func programs(j *harness.Judge) (string, error) {
	bin := j.Temp("bin")
	links := map[string]string{
		"etcd": harness.Binary(), "etcdctl": harness.Binary(), "etcdutl": harness.Binary(),
		"etcd-last-release": harness.Tool("3.6", "etcd"),
	}
	err := os.Mkdir(bin, 0o755)
	for name, target := range links {
		err = errors.Join(err, os.Symlink(target, filepath.Join(bin, name)))
	}
	return bin, err
}

func namespaces() ([]string, error) {
	network := []string{"--net"}
	if os.Geteuid() != 0 {
		network = append(network, "--map-root-user")
	}
	processes := append(slices.Clone(network), "--pid", "--fork", "--kill-child", "--mount-proc")
	if _, err := harness.Output(nil, "unshare", append(processes, "true")...); err == nil {
		return processes, nil
	}
	_, err := harness.Output(nil, "unshare", append(network, "true")...)
	return network, err
}

// List returns the names of the tests in a program.
func List(program string) ([]string, error) {
	out, err := harness.Output(nil, program, "-test.list", "^Test")
	return strings.Fields(string(out)), err
}

// Suite is a program with tests.
type Suite struct {
	Program string
	// Args are additional flags.
	Args []string
	// Excluded has the names of the tests that do not apply, with the reasons.
	Excluded map[string]string
	// Always has the names of the tests that also start after the time limit.
	Always []string
}

// RunAll runs the tests of all suites in an order that the seed selects, or only those with the given names. No further test
// starts after the number of seconds in the environment variable `limit`. It prints how many tests it has left out.
func RunAll(j *harness.Judge, limit string, only []string, suites ...Suite) error {
	type test struct {
		suite Suite
		name  string
	}
	var tests []test
	var total, skipped, late, cases int
	for _, suite := range suites {
		names, err := List(suite.Program)
		if err != nil {
			return err
		}
		total += len(names)
		for _, name := range names {
			_, isExcluded := suite.Excluded[name]
			if slices.Contains(only, name) || len(only) == 0 && !isExcluded {
				tests = append(tests, test{suite, name})
			}
		}
	}
	if len(tests) == 0 {
		return fmt.Errorf("no test is named %s", strings.Join(only, " or "))
	}
	runner, err := NewRunner(j)
	if err != nil {
		return err
	}
	// These tests allow a login 2 s, and one sync can take longer next to a build. The mount needs its own namespace.
	runner.inMemory = slices.Contains(runner.namespaces, "--mount-proc")
	random := rand.New(rand.NewPCG(harness.Seed(), 0))
	random.Shuffle(len(tests), func(a, b int) { tests[a], tests[b] = tests[b], tests[a] })
	longest, began := harness.Seconds(limit), time.Now()
	for _, next := range tests {
		if time.Since(began) >= longest && !slices.Contains(next.suite.Always, next.name) {
			late++
			continue
		}
		for excluded := range next.suite.Excluded {
			if strings.HasPrefix(excluded, next.name+"/") {
				cases++
			}
		}
		name := filepath.Base(filepath.Dir(next.suite.Program)) + " " + next.name
		if _, err := runner.Run(next.suite.Program, next.name, next.suite.Args...); errors.Is(err, ErrSkipped) {
			skipped++
			j.Say("skip %s", name)
		} else {
			j.Check(err, "%s", name)
		}
	}
	excluded := total - len(tests)
	j.Say("left out %d of %d tests: %d excluded, %d skipped by themselves, %d after %s; and %d excluded cases of the others",
		excluded+skipped+late, total, excluded, skipped, late, limit, cases)
	return nil
}

// Run runs one test of a program and returns its output. After a failure, the error names a file with the output.
func (r *Runner) Run(program, test string, args ...string) (string, error) {
	// The tests' sockets need a short path.
	temp, err := os.MkdirTemp("/tmp", "et")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(temp)
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	script := `ip link set lo up && exec "$@"`
	if r.inMemory {
		script = `mount -t tmpfs -o mode=700 tmpfs "$TMPDIR" && ` + script
	}
	command := append(slices.Clone(r.namespaces), "sh", "-c", script, "sh",
		program, "-test.v", "-test.count=1", "-test.run=^"+test+"$", "-bin-dir="+r.bin)
	cmd := exec.CommandContext(ctx, "unshare", append(command, args...)...)
	cmd.Dir = filepath.Dir(program)
	// The tests start the server on a terminal, for which its default is another log format.
	cmd.Env = append(os.Environ(), "TMPDIR="+temp, "ETCD_LOG_FORMAT=json", "ETCD_VERIFY=all", "E2E_TEST_MINIMAL=true")
	out, err := cmd.CombinedOutput()
	// The exit status also counts goroutines that etcd's framework leaves behind.
	switch {
	case bytes.Contains(out, []byte("--- PASS: "+test+" ")):
		return string(out), nil
	case bytes.Contains(out, []byte("--- SKIP: "+test+" ")):
		return string(out), ErrSkipped
	case err == nil:
		err = errors.New("no result")
	}
	log := r.judge.Temp(filepath.Base(cmd.Dir) + "-" + test + ".log")
	if writing := os.WriteFile(log, out, 0o644); writing != nil {
		return string(out), writing
	}
	return string(out), fmt.Errorf("%w, see %s\n%s", err, log, summary(out))
}

// summary returns the last lines of a test's output, without those that the server or its starter logged. After a timeout, it
// keeps only the test's own messages and stack frames, which a dump of all goroutines would displace.
func summary(out []byte) string {
	hasDump := bytes.Contains(out, []byte("test timed out after"))
	var kept []string
	for line := range strings.Lines(string(out)) {
		isLog := strings.HasPrefix(line, "{") || strings.Contains(line, "logger.go:")
		if !isLog && (!hasDump || strings.Contains(line, "_test.go:")) {
			kept = append(kept, line)
		}
	}
	return strings.Join(kept[max(0, len(kept)-15):], "")
}

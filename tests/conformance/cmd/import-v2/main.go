// Imports v2 data that real etcd releases have written: `stanchion util import-v2` reads a stopped member's directory and
// writes to another cluster. Both clusters must then give the same answers.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os/exec"
	"strings"
	"sync"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// writes is the number of random requests for each directory. A member makes several snapshots meanwhile.
const writes = 3000

// releases have written the old data.
var releases = []string{"2.3", "3.4", "3.5"}

// targets are the servers that receive the data.
var targets = []string{"3.4", harness.Ours}

func main() {
	harness.Run("import-v2", func(j *harness.Judge) error {
		seed := harness.Seed()
		j.Say("seed %d", seed)
		var running sync.WaitGroup
		errs := make([]error, len(releases))
		for n, release := range releases {
			running.Go(func() {
				random := rand.New(rand.NewPCG(seed, uint64(n)))
				if err := judge(j, release, random); err != nil {
					errs[n] = fmt.Errorf("data of etcd %s: %w", release, err)
				}
			})
		}
		running.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
		j.Check(takenOver(j), "Stanchion starts on a directory that has only v2 data, if it may drop them")
		return nil
	})
}

// takenOver starts Stanchion on data of etcd 3.4, which stores no applied index before the first write of v3.
func takenOver(j *harness.Judge) error {
	old, err := harness.Start("3.4", j.Temp("v2-only"), "--enable-v2")
	if err != nil {
		return err
	}
	if _, _, err := call(http.MethodPut, old.Endpoint, "/a", url.Values{"value": {"1"}}); err != nil {
		return err
	}
	if err := old.Stop(); err != nil {
		return err
	}
	new, err := harness.Start(harness.Ours, old.DataDir, "--v2-deprecation=write-only-drop-data")
	if err == nil {
		new.Kill()
	}
	return err
}

func judge(j *harness.Judge, release string, random *rand.Rand) error {
	dir := j.Temp(release, "old")
	old, err := startOld(release, dir)
	if err != nil {
		return err
	}
	defer old.Kill()
	keys := newKeys(old.Endpoint, random)
	for range writes {
		if err := keys.write(); err != nil {
			return err
		}
	}
	if err := keys.settle(); err != nil {
		return err
	}
	expected, index, err := keys.read(old.Endpoint)
	if err != nil {
		return err
	}
	j.Say("etcd %s: %d nodes, index %d", release, len(expected), index)
	old.Kill()
	before, err := contents(dir)
	if err != nil {
		return err
	}
	for _, target := range targets {
		new, err := harness.Start(target, j.Temp(release, "new-"+target), "--enable-v2")
		if err != nil {
			return err
		}
		j.Check(refused(dir, new.Endpoint, index), "%s to %s: a lower index is refused", release, target)
		j.Check(interrupted(dir, new.Endpoint), "%s to %s: the import is interrupted, and continues", release, target)
		found, _, err := keys.read(new.Endpoint)
		if err == nil {
			err = difference(expected, found)
		}
		j.Check(err, "%s to %s: %d equal nodes", release, target, len(expected))
		said, err := importing(dir, new.Endpoint, "--ignore-index").CombinedOutput()
		if err == nil && !strings.Contains(string(said), "0 files and 0 directories written") {
			err = fmt.Errorf("it said %s", said)
		}
		j.Check(err, "%s to %s: a repetition writes nothing", release, target)
		new.Kill()
	}
	if release != "2.3" {
		j.Check(startRefused(dir), "%s: Stanchion does not start on the old directory", release)
	}
	after, err := contents(dir)
	if err == nil && !bytes.Equal(before, after) {
		err = fmt.Errorf("a file has changed")
	}
	j.Check(err, "%s: the old directory is unchanged", release)
	return nil
}

// startRefused starts Stanchion on a directory with v2 keys.
func startRefused(dir string) error {
	member, err := harness.Start(harness.Ours, dir, "--enable-v2")
	if err == nil {
		member.Kill()
		return errors.New("it has started")
	}
	if strings.Contains(err.Error(), "util import-v2") {
		return nil
	}
	return err
}

// startOld starts a member whose v2 data is imported later. etcd 2.3 has no other API, so it does not know the flag.
func startOld(release, dir string) (*harness.Etcd, error) {
	const snapshots = "--snapshot-count=300"
	if release != "2.3" {
		return harness.Start(release, dir, "--enable-v2", snapshots)
	}
	old, err := harness.Launch(release, dir, snapshots)
	if err != nil {
		return nil, err
	}
	if err := old.AwaitPort(harness.Patience); err != nil {
		return nil, err
	}
	// The port opens before the election.
	for deadline := time.Now().Add(harness.Patience); ; time.Sleep(50 * time.Millisecond) {
		_, _, err := call(http.MethodPut, old.Endpoint, "/ready", url.Values{"value": {"1"}})
		if err == nil || time.Now().After(deadline) {
			return old, err
		}
	}
}

func importing(dir, endpoint string, flags ...string) *exec.Cmd {
	args := append([]string{"util", "import-v2", dir, "--endpoints=" + endpoint}, flags...)
	return exec.Command(harness.Binary(), args...)
}

// refused imports into a new cluster, whose index is low. The message has the old index as the replay found it.
func refused(dir, endpoint string, index uint64) error {
	said, err := importing(dir, endpoint).CombinedOutput()
	if err == nil {
		return fmt.Errorf("it was accepted: %s", said)
	}
	if text := fmt.Sprintf("that of the old one was %d:", index); !strings.Contains(string(said), text) {
		return fmt.Errorf("%q is missing in %s", text, said)
	}
	return nil
}

// interrupted kills an import several times before it may end.
func interrupted(dir, endpoint string) error {
	for pause := 50 * time.Millisecond; pause < time.Second; pause *= 2 {
		command := importing(dir, endpoint, "--ignore-index")
		if err := command.Start(); err != nil {
			return err
		}
		time.Sleep(pause)
		_ = command.Process.Kill()
		_ = command.Wait()
	}
	if said, err := importing(dir, endpoint, "--ignore-index").CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, said)
	}
	return nil
}

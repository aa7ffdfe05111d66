package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// confine makes the member start with little memory. If the judge may create a control group, the kernel enforces the limit.
// Otherwise the member sees a small machine, and only the measured peak counts.
func confine(j *harness.Judge, m *members.Member, mebibytes int) (remove func(), err error) {
	for root, file := range map[string]string{"/sys/fs/cgroup/memory": "memory.limit_in_bytes", "/sys/fs/cgroup": "memory.max"} {
		group := filepath.Join(root, fmt.Sprintf("stanchion-fairness-%d", os.Getpid()))
		if _, err := os.Stat(filepath.Join(root, "cgroup.procs")); err != nil || os.Mkdir(group, 0o755) != nil {
			continue
		}
		remove = func() { _ = os.Remove(group) }
		if os.WriteFile(filepath.Join(group, file), fmt.Append(nil, mebibytes<<20), 0) == nil {
			m.Wrap = []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, group}
			return remove, nil
		}
		remove()
	}
	j.Say("no control group can be created; the member gets a smaller /proc/meminfo")
	meminfo := j.Temp("meminfo")
	m.Wrap = []string{"unshare", "-rm", "sh", "-c", `mount --bind "$0" /proc/meminfo && exec "$@"`, meminfo}
	return func() {}, os.WriteFile(meminfo, fmt.Appendf(nil, "MemTotal: %d kB\n", mebibytes<<10), 0o644)
}

var anonymous = regexp.MustCompile(`RssAnon:\s*(\d+)`)

// followMemory samples the anonymous memory of a process. The returned function ends that, and returns the peak in MiB.
func followMemory(pid int) func() int {
	result := make(chan int)
	go func() {
		for peak := 0; ; {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
			if found := anonymous.FindSubmatch(status); found != nil {
				kibibytes, _ := strconv.Atoi(string(found[1]))
				peak = max(peak, kibibytes>>10)
			}
			select {
			case result <- peak:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	return func() int { return <-result }
}

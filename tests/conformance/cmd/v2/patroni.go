package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// nobody is the user of PostgreSQL, which refuses to run as root.
const nobody = 65534

// capDacReadSearch lets that user read programs in root's home directory.
const capDacReadSearch = 2

// patroni kills PostgreSQL's primary, whose leader lock is a v2 key of a cluster of three members.
func patroni(j *harness.Judge) (string, error) {
	programs, err := filepath.Glob("/usr/lib/postgresql/*/bin")
	if err != nil || len(programs) == 0 {
		return "", fmt.Errorf("PostgreSQL is missing: %w", err)
	}
	cluster := &members.Cluster{Dir: j.Temp("patroni")}
	if err := os.MkdirAll(cluster.Dir, 0o755); err != nil {
		return "", err
	}
	defer cluster.End()
	var hosts []string
	for i := range 3 {
		member, err := members.New(cluster.Dir, fmt.Sprintf("m%d", i), harness.Ours)
		if err != nil {
			return "", err
		}
		member.Flags = append(member.Flags, "--enable-v2")
		cluster.Append(member)
		hosts = append(hosts, strings.TrimPrefix(member.Client, "http://"))
	}
	if err := cluster.StartAll(); err != nil {
		return "", err
	}
	dir := j.Temp("patroni", "postgresql")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	// The capability begins with the first program, so `env` changes the directory and starts Python.
	cmd := exec.Command("env", "-C", dir, filepath.Join(harness.Root(), ".work/python/bin/python"),
		filepath.Join(harness.Root(), "clients/python/patroni_failover.py"), strings.Join(hosts, ","), dir, programs[0])
	cmd.Env = append(os.Environ(), "HOME="+dir)
	if os.Getuid() == 0 {
		if err := os.Chown(dir, nobody, nobody); err != nil {
			return "", err
		}
		cmd.SysProcAttr = &syscall.SysProcAttr{
			Credential:  &syscall.Credential{Uid: nobody, Gid: nobody},
			AmbientCaps: []uintptr{capDacReadSearch},
		}
	}
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, text)
	}
	return text, nil
}

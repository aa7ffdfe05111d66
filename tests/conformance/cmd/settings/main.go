// Checks that configurations which start etcd also start Stanchion, with the same meaning: each flag of etcd 3.4 to 3.7, the
// manifests of kubeadm, distributed tracing, and unusual networks.
//
//	judge-settings [PART...]      parts: flags, kubeadm, traces, networks
package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"

	"stanchion.invalid/conformance/internal/harness"
)

// outerUser is set inside the namespaces. It has the id of the user who started the judge.
const outerUser = "SETTINGS_OUTER_USER"

func main() {
	if os.Getenv(outerUser) == "" {
		fmt.Println("cannot enter namespaces:", isolate())
		os.Exit(1)
	}
	harness.Run("settings", func(j *harness.Judge) error {
		if err := commands("ip link set lo up"); err != nil {
			return err
		}
		// The last part replaces the resolver's files.
		for _, part := range []struct {
			name string
			run  func(*harness.Judge) error
		}{{"flags", flags}, {"kubeadm", kubeadm}, {"traces", traces}, {"networks", networks}} {
			if len(os.Args) == 1 || slices.Contains(os.Args[1:], part.name) {
				if err := part.run(j); err != nil {
					j.Check(err, "the part %s runs", part.name)
				}
			}
		}
		return nil
	})
}

// isolate replaces the process by one with its own network and mounts. It returns only with an error.
func isolate() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	args := []string{"unshare", "--net", "--mount"}
	if os.Geteuid() != 0 {
		args = append(args, "--map-root-user")
	}
	env := append(os.Environ(), outerUser+"="+strconv.Itoa(os.Geteuid()))
	return syscall.Exec(unshare, slices.Concat(args, []string{self}, os.Args[1:]), env)
}

// commands runs lines of the shell until one fails.
func commands(lines ...string) error {
	for _, line := range lines {
		if _, err := harness.Output(nil, "sh", "-c", line); err != nil {
			return err
		}
	}
	return nil
}

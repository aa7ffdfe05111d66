package main

import (
	"errors"
	"os/exec"
	"regexp"
	"strings"

	"stanchion.invalid/conformance/internal/harness"
)

var flagInHelp = regexp.MustCompile(`(?m)^ +--?([a-z0-9-]+)`)

// serverFlags checks that Stanchion accepts and refuses the same server flags as etcd 3.7: all flags in
// etcd's help, and both servers' help and version.
func serverFlags(report func(error, string, ...any)) {
	// The exit code is ignored, because some releases treat help as an error.
	help, _ := exec.Command(harness.Tool("3.7", "etcd"), "--help").CombinedOutput()
	names := flagInHelp.FindAllStringSubmatch(string(help), -1)
	var differ []error
	for _, name := range names {
		// The help still names flags that only older releases have. Stanchion starts with their settings too.
		if (known("3.7", name[1]) || known("3.6", name[1])) != known(harness.Ours, name[1]) {
			differ = append(differ, errors.New("--"+name[1]))
		}
	}
	if len(names) < 100 {
		differ = append(differ, errors.New("the help of etcd 3.7 names hardly any flag"))
	}
	report(errors.Join(differ...), "%d flags of the server are known where etcd 3.6 or 3.7 knows them", len(names))
}

// known returns whether a server has a flag. An invalid value or --version ends the program in both cases.
func known(release, flag string) bool {
	said, _ := exec.Command(harness.Tool(release, "etcd"), "--"+flag+"=\x01", "--version").CombinedOutput()
	return !strings.Contains(string(said), "flag provided but not defined")
}

package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// told is the result of a command.
type told struct {
	code   int
	out    string
	errors string
}

// limits raises etcdctl's time limits for connections and responses from two and five seconds, because the
// machine may be busy. A command ends after harness.Patience.
var limits = []string{"--dial-timeout=120s", "--command-timeout=120s"}

// command prepares etcdctl for one side. Words such as {lease0} are replaced by that side's id.
func (s *session) command(ctx context.Context, side int, args []string) *exec.Cmd {
	words := slices.Concat([]string{"--endpoints=" + s.members[side].Address()}, limits, args)
	for i, w := range words {
		for name, id := range s.names[side] {
			w = strings.ReplaceAll(w, "{"+name+"}", id)
		}
		words[i] = strings.ReplaceAll(w, "{side}", strconv.Itoa(side))
	}
	if s.tools[side] == harness.Ours {
		words = append([]string{"ctl"}, words...)
	}
	cmd := exec.CommandContext(ctx, harness.Tool(s.tools[side], "etcdctl"), words...)
	cmd.Dir = s.dir
	cmd.Env = environment(s.release)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// environment selects the v3 API for 3.4. Later releases have no other API and warn about the variable.
func environment(release string) []string {
	if release == "3.4" {
		return append(os.Environ(), "ETCDCTL_API=3")
	}
	return os.Environ()
}

// do runs one command on both sides and compares the results.
func (s *session) do(args ...string) [2]told { return s.with("", args...) }

// with runs one command with input.
func (s *session) with(input string, args ...string) [2]told {
	answers := s.both(input, args...)
	s.compare(args, answers)
	return answers
}

func (s *session) both(input string, args ...string) [2]told {
	s.count++
	var answers [2]told
	var wait sync.WaitGroup
	for side := range answers {
		wait.Add(1)
		go func() {
			defer wait.Done()
			ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
			defer cancel()
			cmd := s.command(ctx, side, args)
			cmd.Stdin = strings.NewReader(input)
			var out, errors bytes.Buffer
			cmd.Stdout, cmd.Stderr = &out, &errors
			_ = cmd.Run()
			answers[side] = told{cmd.ProcessState.ExitCode(), out.String(), errors.String()}
		}()
	}
	wait.Wait()
	return answers
}

func (s *session) compare(args []string, answers [2]told) {
	a, b := answers[0], answers[1]
	a.out, a.errors = s.mask(0, a.out), s.mask(0, a.errors)
	b.out, b.errors = s.mask(1, b.out), s.mask(1, b.errors)
	if s.tools[0] != s.tools[1] {
		a, b = a.essence(), b.essence()
	}
	if a != b {
		s.fail("%s\n      etcd %d %.1500q %.600q\n      ours %d %.1500q %.600q", strings.Join(args, " "),
			a.code, a.out, a.errors, b.code, b.out, b.errors)
	}
}

// essence removes the texts in which tools may differ: help, log lines, warnings and the tool's own name.
func (t told) essence() told {
	var errors []string
	for _, line := range strings.Split(t.errors, "\n") {
		if strings.HasPrefix(line, "Error: ") {
			errors = append(errors, line)
		}
	}
	t.errors = strings.ReplaceAll(strings.Join(errors, "\n"), "stanchion ctl", "etcdctl")
	return t
}

var masks = []struct {
	find *regexp.Regexp
	with string
}{
	{regexp.MustCompile(`[0-9.]+(ns|µs|ms|s)\b`), "<time>"},
	{regexp.MustCompile(`"ts":"[^"]*"|"took":"[^"]*"|\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d[.0-9]*[^ \t"]*`), "<time>"},
	{regexp.MustCompile(`etcd-endpoints://0x[0-9a-f]+|endpoint://client-[0-9a-f-]+|LocalAddr: '[^']*'|passthrough:///`), "<connection>"},
	{regexp.MustCompile(`"caller":"[^"]*"|"logger":"[^"]*",?`), ""},
	{regexp.MustCompile(`[0-9.]+ [kMG]?B\b`), "<size>"},
	{regexp.MustCompile(`(?i)("(db_?size|db_?size_?in_?use|raft_?index|raft_?applied_?index|RaftIndex|RaftAppliedIndex|DBSize|DBSizeInUse)" ?: ?)\d+`), "$1<n>"},
	{regexp.MustCompile(`("TTL" : |"ttl":|remaining\()\d+`), "$1<seconds>"},
	{regexp.MustCompile(` *(│|\|) *`), "|"},
	{regexp.MustCompile(`─+|-{3,}`), "-"},
	{regexp.MustCompile(`[0-9]+%`), "<percent>"},
	// Rows contain lease ids that each side has chosen. The differential judge compares hashes without them.
	{regexp.MustCompile(`("Hash" : |"hash":)\d+`), "$1<hash>"},
	{regexp.MustCompile(`(<address>[,|] *)\d{5,}([,|\s])`), "$1<hash>$2"},
	{regexp.MustCompile(`\b3\.7\.[1-9]\d*\b`), "<version>"},
}

// mask replaces values that each side has chosen by names.
func (s *session) mask(side int, text string) string {
	m := s.members[side]
	text = strings.ReplaceAll(text, m.Address(), "<address>")
	for name, id := range s.names[side] {
		text = strings.ReplaceAll(text, id, "{"+name+"}")
		if n, err := strconv.ParseUint(id, 16, 64); err == nil {
			text = strings.ReplaceAll(text, strconv.FormatInt(int64(n), 10), "{"+name+"}")
		}
	}
	for _, mask := range masks {
		text = mask.find.ReplaceAllString(text, mask.with)
	}
	return text
}

// formats are the output formats of all commands.
var formats = []string{"simple", "json", "fields", "protobuf"}

// every runs a command once in each format.
func (s *session) every(args ...string) {
	for _, format := range formats {
		s.do(append([]string{"-w", format}, args...)...)
	}
}

var granted = regexp.MustCompile(`lease ([0-9a-f]+) granted`)

// grant creates a lease on both sides and returns its name for commands.
func (s *session) grant(ttl string) string {
	answers := s.both("", "lease", "grant", ttl)
	name := fmt.Sprintf("lease%d", s.leases)
	s.leases++
	for side, a := range answers {
		m := granted.FindStringSubmatch(a.out)
		if m == nil {
			s.fail("lease grant on side %d: %q %q", side, a.out, a.errors)
			return name
		}
		s.names[side][name] = m[1]
	}
	s.compare([]string{"lease", "grant", ttl}, answers)
	return name
}

// running is a command that runs until it is interrupted.
type running struct {
	cmds  [2]*exec.Cmd
	lines [2]chan string
	args  []string
}

// start starts a long command on both sides.
func (s *session) start(args ...string) *running {
	s.count++
	r := &running{args: args}
	for side := range r.cmds {
		cmd := s.command(context.Background(), side, args)
		pipe, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		r.lines[side] = make(chan string, 1000)
		if err != nil {
			s.fail("%s: %v", strings.Join(args, " "), err)
			close(r.lines[side])
			continue
		}
		r.cmds[side] = cmd
		go func() {
			reader := bufio.NewScanner(pipe)
			for reader.Scan() {
				r.lines[side] <- reader.Text()
			}
			close(r.lines[side])
		}()
	}
	return r
}

// expect reads this number of lines from both sides and compares them.
func (s *session) expect(r *running, lines int) {
	var got [2][]string
	for side := range got {
		limit := time.After(harness.Patience)
		for open := true; open && len(got[side]) < lines; {
			select {
			case line, more := <-r.lines[side]:
				if open = more; more {
					got[side] = append(got[side], s.mask(side, line))
				}
			case <-limit:
				open = false
			}
		}
	}
	a, b := strings.Join(got[0], "\n"), strings.Join(got[1], "\n")
	if a != b || len(got[0]) != lines {
		s.fail("%s: %d lines expected\n      etcd %q\n      ours %q", strings.Join(r.args, " "), lines, a, b)
	}
}

// end interrupts both commands and compares their results.
func (s *session) end(r *running) {
	var codes [2]int
	for side, cmd := range r.cmds {
		if cmd == nil {
			continue
		}
		_ = cmd.Process.Signal(os.Interrupt)
		kill := time.AfterFunc(harness.Patience, func() { _ = cmd.Process.Kill() })
		for range r.lines[side] {
		}
		_ = cmd.Wait()
		kill.Stop()
		codes[side] = cmd.ProcessState.ExitCode()
	}
	if codes[0] != codes[1] {
		s.fail("%s: ended with %d, ours %d", strings.Join(r.args, " "), codes[0], codes[1])
	}
}

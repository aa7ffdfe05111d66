package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/pki"
)

var flagInHelp = regexp.MustCompile(`(?m)^  --([a-z0-9-]+)(?: +'?([^' \n]*))?`)

// flag is a flag in the help of a release.
type flag struct{ name, standard, release string }

func flags(j *harness.Judge) error {
	all, err := listed()
	if err != nil {
		return err
	}
	files, err := certificates(j.Temp("pki"))
	if err != nil {
		return err
	}
	if os.Getenv(outerUser) != "0" {
		return errors.New("the part flags needs root, because only root may lock memory for --memory-mlock")
	}
	j.Check(each(all, func(f flag) error { return try(j, f, harness.Ours, files) }),
		"Stanchion starts with each of the %d flags of etcd 3.4 to 3.7 at another value than its default", len(all))
	some := harness.Some(all)
	j.Check(each(some, func(f flag) error { return try(j, f, f.release, files) }), "etcd starts with %d of these values", len(some))
	j.Check(refused(j), "%d settings are refused with a remedy before anything is written, and the manual lists them", len(refusals))
	j.Check(sameMeaning(j, "3.6", nil, experimental...), "experimental flags have the meaning that they have in etcd 3.6")
	var variables []string
	for _, flag := range experimental {
		name, value, _ := strings.Cut(flag, "=")
		variables = append(variables, "ETCD"+strings.ToUpper(strings.ReplaceAll(name[1:], "-", "_"))+"="+value)
	}
	j.Check(sameMeaning(j, "3.6", variables), "their variables have the same meaning")
	j.Check(sameMeaning(j, "3.7", nil, repeated...), "repeated flags have the meaning that they have in etcd 3.7")
	j.Check(lockedMemory(j), "--memory-mlock locks the database, and is refused with a remedy under a limit")
	return nil
}

// listed returns the flags in the help of all releases. Each is that of the newest release that has it.
func listed() ([]flag, error) {
	byName := map[string]flag{}
	for _, release := range harness.Releases {
		// Some releases treat help as an error.
		help, _ := exec.Command(harness.Tool(release, "etcd"), "--help").CombinedOutput()
		found := flagInHelp.FindAllStringSubmatch(string(help), -1)
		if len(found) < 60 {
			return nil, fmt.Errorf("the help of etcd %s names only %d flags", release, len(found))
		}
		for _, one := range found {
			byName[one[1]] = flag{one[1], one[2], cmp.Or(lastReleaseWith[one[1]], release)}
		}
	}
	byName["config-file"] = flag{"config-file", "", harness.Releases[len(harness.Releases)-1]}
	return slices.SortedFunc(maps.Values(byName), func(a, b flag) int { return strings.Compare(a.name, b.name) }), nil
}

// certificates creates the files for the TLS flags. It returns placeholders and their paths.
func certificates(dir string) ([]string, error) {
	authority, err := pki.New(dir)
	if err != nil {
		return nil, err
	}
	pair, err := authority.Issue("member", nil)
	crl := filepath.Join(dir, "crl")
	return []string{"{ca}", authority.CA(), "{cert}", pair.Cert, "{key}", pair.Key, "{crl}", crl}, errors.Join(err, authority.Revoke(crl))
}

// placeholders fills in the URLs of a member, two for its spare port, its config file, and `files`.
func placeholders(m member, files []string) *strings.Replacer {
	return strings.NewReplacer(append([]string{
		"{client}", local(m.client), "{peer}", local(m.peer), "{spare}", local(m.spare),
		"{tls}", fmt.Sprintf("https://127.0.0.2:%d", m.spare), "{config}", m.dir + ".yml",
	}, files...)...)
}

// each checks several flags at a time, because most of a start is waiting.
func each(all []flag, check func(flag) error) error {
	failures, lanes := make([]error, len(all)), make(chan struct{}, 4)
	var running sync.WaitGroup
	for at, f := range all {
		lanes <- struct{}{}
		running.Go(func() {
			if err := check(f); err != nil {
				failures[at] = fmt.Errorf("--%s: %w", f.name, err)
			}
			<-lanes
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

// try starts a release with a flag at another value than its default.
func try(j *harness.Judge, f flag, release string, files []string) error {
	value := valueOf(f.name, f.standard)
	if own, _, _ := strings.Cut(value, " "); own == "" || own == f.standard {
		return fmt.Errorf("values.go has no other value than %q", f.standard)
	}
	m, err := newMember(j.Temp(release + "-" + f.name))
	if err != nil {
		return err
	}
	fill := placeholders(m, files).Replace
	if f.name == "config-file" {
		text := fill("listen-client-urls: {spare}\nadvertise-client-urls: {spare}\nlisten-peer-urls: {peer}\n")
		if err := os.WriteFile(fill("{config}"), []byte(text), 0o600); err != nil {
			return err
		}
	}
	starts := [][]string{strings.Fields(fill("--" + f.name + "=" + value))}
	if needsData(f.name) {
		starts = [][]string{nil, starts[0]}
	}
	for _, flags := range starts {
		p, err := m.start(release, nil, flags...)
		if err != nil {
			return err
		}
		p.kill()
	}
	return os.RemoveAll(m.dir)
}

func refused(j *harness.Judge) error {
	manual, err := os.ReadFile(filepath.Join(harness.Root(), "../../docs/compatibility.md"))
	if err != nil {
		return err
	}
	rows := regexp.MustCompile("(?m)^\\| `(--[a-z0-9-]+)").FindAllStringSubmatch(string(manual), -1)
	m, err := newMember(j.Temp("refused"))
	failures := []error{err}
	for flags, remedy := range refusals {
		name, _, _ := strings.Cut(flags, "=")
		if !slices.ContainsFunc(rows, func(row []string) bool { return row[1] == name }) {
			failures = append(failures, fmt.Errorf("docs/compatibility.md lacks %s", name))
		}
		failures = append(failures, isRefused(m, remedy, m.command(harness.Ours, strings.Fields(flags)...)...))
	}
	return errors.Join(failures...)
}

// isRefused checks that a command ends with a remedy and creates no data directory.
func isRefused(m member, remedy string, command ...string) error {
	p, err := launch(m.dir, nil, command...)
	if err != nil {
		return err
	}
	defer p.kill()
	err = p.awaitPage(local(m.client) + "/health")
	if _, missing := os.Stat(filepath.Join(m.dir, "data")); err == nil || missing == nil || !strings.Contains(p.output(), remedy) {
		return fmt.Errorf("%s is not refused with %q before it writes; see %s", command[len(command)-1], remedy, p.log)
	}
	return nil
}

var experimental = []string{
	"--experimental-initial-corrupt-check=true", "--experimental-compact-hash-check-enabled=true",
	"--experimental-enable-lease-checkpoint=true", "--experimental-enable-lease-checkpoint-persist=true",
	"--experimental-stop-grpc-service-on-defrag=true", "--experimental-txn-mode-write-with-shared-buffer=false",
	"--experimental-corrupt-check-time=17m", "--experimental-downgrade-check-time=17s", "--experimental-snapshot-catchup-entries=17",
}

var repeated = []string{
	"--feature-gates=InitialCorruptCheck=true,LeaseCheckpoint=true", "--feature-gates=CompactHashCheck=true",
	"--feature-gates=LeaseCheckpoint=false", "--snapshot-count=17", "--snapshot-count=18",
	"--listen-metrics-urls=http://127.0.0.1:11", "--listen-metrics-urls=http://127.0.0.1:12", "--listen-metrics-urls=",
	"--advertise-client-urls=http://a.test:1", "--advertise-client-urls=http://c.test:1,http://b.test:1,http://c.test:1",
}

// sameMeaning compares the effective settings of a release with those of Stanchion.
func sameMeaning(j *harness.Judge, release string, env []string, flags ...string) error {
	m, err := newMember(j.Temp("meaning"))
	if err != nil {
		return err
	}
	theirs, err := effective(m, release, env, flags)
	if err != nil {
		return err
	}
	ours, err := effective(m, harness.Ours, env, flags)
	failures := []error{err}
	for name, value := range theirs {
		if ours[name] != value {
			failures = append(failures, fmt.Errorf("%s is %q instead of %q", name, ours[name], value))
		}
	}
	return errors.Join(failures...)
}

// effective returns the feature gates from the metrics, and settings from the log.
func effective(m member, release string, env, flags []string) (map[string]string, error) {
	defer os.RemoveAll(m.dir)
	p, err := m.start(release, env, flags...)
	if err != nil {
		return nil, err
	}
	defer p.kill()
	metrics, err := page(local(m.client) + "/metrics")
	if err != nil {
		return nil, err
	}
	settings := map[string]string{}
	for _, gate := range regexp.MustCompile(`etcd_server_feature_enabled\{name="(\w+)".* (\d)`).FindAllStringSubmatch(metrics, -1) {
		settings[gate[1]] = gate[2]
	}
	var line map[string]any
	if err := json.Unmarshal([]byte(regexp.MustCompile(`.*"starting an etcd server".*`).FindString(p.output())), &line); err != nil {
		return nil, err
	}
	for _, name := range []string{
		"corrupt-check-time-interval", "downgrade-check-interval", "snapshot-catchup-entries", "snapshot-count",
		"listen-metrics-urls", "advertise-client-urls",
	} {
		// etcd writes lists as arrays.
		settings[name] = strings.ReplaceAll(strings.Trim(fmt.Sprint(line[name]), "[]"), " ", ",")
	}
	if len(settings) < 12 {
		return nil, fmt.Errorf("etcd %s shows only %v", release, settings)
	}
	return settings, nil
}

func lockedMemory(j *harness.Judge) error {
	m, err := newMember(j.Temp("locked"))
	if err != nil {
		return err
	}
	// In another user namespace, the process lacks the capability to exceed its limit.
	limited := append([]string{"prlimit", "--memlock=65536", "unshare", "--user"}, m.command(harness.Ours, "--memory-mlock")...)
	if limited[2], err = exec.LookPath("unshare"); err != nil {
		return err
	}
	if err := isRefused(m, "LimitMEMLOCK=infinity", limited...); err != nil {
		return err
	}
	p, err := m.start(harness.Ours, nil, "--memory-mlock")
	if err != nil {
		return err
	}
	defer p.kill()
	areas, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps", p.cmd.Process.Pid))
	if area := regexp.MustCompile(`(?s)member/snap/db\n.*?VmFlags:[^\n]*`).Find(areas); !strings.Contains(string(area), " lo ") {
		return errors.Join(err, fmt.Errorf("the map of the database is not locked: %s", area))
	}
	return nil
}

// Tests etcdctl: three releases run the same commands against etcd and Stanchion. Exit codes and output must
// be equal, except for ids, times, sizes and addresses. Then `stanchion ctl` and etcdctl run them against two
// servers of the same kind.
package main

import (
	"flag"
	"fmt"
	"sync"

	"stanchion.invalid/conformance/internal/harness"
)

var only = flag.String("release", "", "the one release of etcdctl to use")

func main() {
	flag.Parse()
	harness.Run("etcdctl", func(j *harness.Judge) error {
		var wait sync.WaitGroup
		var lock sync.Mutex
		report := func(err error, format string, args ...any) {
			lock.Lock()
			defer lock.Unlock()
			j.Check(err, format, args...)
		}
		for _, release := range []string{"3.4", "3.5", "3.7"} {
			if *only != "" && *only != release {
				continue
			}
			wait.Add(1)
			go func() {
				defer wait.Done()
				play(j, "etcdctl "+release, release, [2]string{"3.7", harness.Ours}, [2]string{release, release}, report)
			}()
		}
		wait.Wait()
		// A server of each kind, with etcd's tool and ours.
		for _, server := range []string{"3.7", harness.Ours} {
			if *only != "" && *only != harness.Ours {
				continue
			}
			wait.Add(1)
			go func() {
				defer wait.Done()
				play(j, "stanchion ctl at "+server, "3.7", [2]string{server, server}, [2]string{"3.7", harness.Ours}, report)
			}()
		}
		wait.Wait()
		serverFlags(report)
		// The measured speeds need an otherwise idle machine.
		checks(j, report)
		return nil
	})
}

// session is one release of etcdctl's commands with two servers in the same state.
type session struct {
	release string
	// tools are the releases of the tools; harness.Ours means `stanchion ctl`.
	tools   [2]string
	dir     string
	members [2]*harness.Etcd
	// names maps the names in commands to the ids that each side has chosen.
	names [2]map[string]string
	// leases is the number of leases, for their names.
	leases  int
	count   int
	differs []error
}

func play(j *harness.Judge, name, release string, servers, tools [2]string, report func(error, string, ...any)) {
	s := &session{release: release, tools: tools, dir: j.Temp(name)}
	for side, server := range servers {
		member, err := harness.Start(server, j.Temp(name, fmt.Sprint(side)), "--unsafe-no-fsync")
		if err != nil {
			report(err, "%s: start of %s", name, server)
			return
		}
		defer member.Kill()
		s.members[side] = member
		s.names[side] = map[string]string{}
	}
	s.awaitVersions("3.7")
	if len(s.differs) > 0 {
		report(s.differs[0], "%s: start", name)
		return
	}
	for _, part := range parts {
		before := s.count
		s.differs = nil
		part.play(s)
		var err error
		if len(s.differs) > 0 {
			err = s.differs[0]
		}
		report(err, "%s: %s: %d commands", name, part.name, s.count-before)
		for _, more := range s.differs[min(1, len(s.differs)):] {
			report(more, "%s: %s", name, part.name)
		}
	}
}

func (s *session) fail(format string, args ...any) {
	s.differs = append(s.differs, fmt.Errorf(format, args...))
}

package play

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

func (p *play) scheduleRunbook(e day.Event) {
	if e.Kind == day.Defrag || e.Kind == day.Snapshot {
		// Half of the database is then old revisions.
		p.needCatalog()
		p.writeCatalog()
	}
	p.at(e.From, func() {
		defer p.begin(e.Kind, e.At)()
		switch e.Kind {
		case day.Defrag:
			p.defragment()
		case day.Snapshot:
			p.step("snapshot", e.At, func(ctx context.Context) error { return p.saveSnapshot(ctx, p.machine(e.At)) })
		case day.Restore:
			p.step("restore", "", p.restore)
		case day.PowerCut:
			p.step("power cut", "", p.cutPower)
		case day.Replace:
			p.step("replace", "", func(ctx context.Context) error { return p.replace(ctx, p.machine(e.At)) })
		case day.RollingRestart:
			p.step("rolling restart", "", p.restartAll)
		}
	})
}

// step runs a step of a runbook, and records it. It has enough time to outlast all other events.
func (p *play) step(name, at string, run func(context.Context) error) {
	_ = p.measure(context.Background(), record.Call{Client: record.Operator, Name: name, At: at}, day.Length+patience, run)
}

// command returns a tool with the endpoints and the credentials of the operator.
func (p *play) command(ctx context.Context, at, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "TMPDIR="+p.scratch, "ETCDCTL_ENDPOINTS="+strings.Join(p.endpoints(at), ","))
	if p.day.Has(day.TLS) {
		cmd.Env = append(cmd.Env, "ETCDCTL_CACERT="+p.authority)
	}
	if p.day.Has(day.Users) {
		cmd.Env = append(cmd.Env, "ETCDCTL_USER=root", "ETCDCTL_PASSWORD="+password)
	}
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}, time.Second
	return cmd
}

// hasFailed takes the error of a command. On a busy machine, the judge may be late for the output of one that has succeeded.
func hasFailed(err error) bool { return err != nil && !errors.Is(err, exec.ErrWaitDelay) }

// execute runs a command. An error contains the last line of its output.
func execute(cmd *exec.Cmd) error {
	if output, err := cmd.CombinedOutput(); hasFailed(err) {
		return fmt.Errorf("%w: %.400s", err, lastLine.FindString(strings.TrimSpace(string(output))))
	}
	return nil
}

// etcdctl runs etcd's tool with its default timeouts, on both twins.
func (p *play) etcdctl(ctx context.Context, m *machine, args ...string) error {
	return execute(p.command(ctx, m.Name, harness.Tool(Etcd, "etcdctl"), args...))
}

// defragment compacts the history of before the day, and defragments one member after the other.
func (p *play) defragment() {
	for _, m := range p.machines {
		p.step("defrag", m.Name, func(ctx context.Context) error {
			attempt, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			if _, err := m.admin.Compact(attempt, p.firstRevision); unlessCompacted(err) != nil {
				return err
			}
			return p.etcdctl(ctx, m, "defrag")
		})
	}
}

func (p *play) snapshotFile() string { return filepath.Join(p.scratch, "snapshot.db") }

func (p *play) saveSnapshot(ctx context.Context, m *machine) error {
	if err := p.etcdctl(ctx, m, "snapshot", "save", p.snapshotFile()); err != nil {
		return err
	}
	file, err := os.ReadFile(p.snapshotFile())
	must("the snapshot", err)
	p.breach(record.RightAnswers, m.Name, checkSnapshot(file))
	return nil
}

// checkSnapshot compares a snapshot with the hash at its end. etcdctl looks only at its size.
func checkSnapshot(file []byte) error {
	if end := len(file) - sha256.Size; end < 0 || sha256.Sum256(file[:end]) != [sha256.Size]byte(file[end:]) {
		return errors.New("a snapshot does not match its hash")
	}
	return nil
}

// restore locks the clients out, saves a snapshot, and restores it on all members. No client has seen a later state, so the
// history continues.
func (p *play) restore(ctx context.Context) error {
	defer p.lockOut()()
	err := insist(ctx, func(attempt context.Context) error {
		m, err := p.anyServing(attempt, nil)
		if err != nil {
			return err
		}
		return p.saveSnapshot(ctx, m)
	})
	if err != nil {
		return err
	}
	defer p.haltAll()()
	// The former archive belongs to the former cluster.
	former := "--backup-to=" + p.archive
	p.archive = p.newDirectory("archive")
	for _, m := range p.machines {
		err = errors.Join(err, p.restoreSnapshot(ctx, m, p.snapshotFile()))
		if i := slices.Index(m.Flags, former); i >= 0 {
			m.Flags[i] = "--backup-to=" + p.archive
		}
	}
	return err
}

// lockOut ends the connections of all clients, and prevents new ones until `admit` is called.
func (p *play) lockOut() (admit func()) {
	block := func(isBlocked bool) {
		for _, l := range p.clientLines {
			l.setBlocked(isBlocked)
		}
	}
	block(true)
	return func() { block(false) }
}

// haltAll kills all members, and prevents their starts until `release` is called.
func (c *cluster) haltAll() (release func()) {
	releases := make([]func(), len(c.machines))
	together(len(c.machines), func(i int) { releases[i] = c.machines[i].halt(syscall.SIGKILL) })
	return func() {
		for _, release := range releases {
			release()
		}
	}
}

// restoreSnapshot replaces the volume of a stopped member.
func (p *play) restoreSnapshot(ctx context.Context, m *machine, file string) error {
	dir := filepath.Join(p.newDirectory("restored"), m.Name)
	defer os.RemoveAll(dir)
	tool := []string{harness.Tool(Etcd, "etcdutl")}
	if m.isOurs() {
		tool = []string{harness.Binary(), "util"}
	}
	args := append(tool[1:], "snapshot", "restore", "--data-dir="+dir, "--name="+m.Name, "--initial-advertise-peer-urls="+m.Peer,
		"--initial-cluster="+p.list, "--initial-cluster-token=restored")
	err := execute(p.command(ctx, m.Name, tool[0], append(args, file)...))
	if err == nil {
		m.volume.replace(dir)
	}
	return err
}

// anyServing returns the first member that answers a linearizable read, except for one.
func (c *cluster) anyServing(ctx context.Context, except *machine) (*machine, error) {
	serving := make(chan *machine, len(c.machines))
	for _, m := range c.machines {
		go func() {
			if m != except && m.serves(ctx) == nil {
				serving <- m
			}
		}()
	}
	select {
	case m := <-serving:
		return m, nil
	case <-ctx.Done():
		return nil, errors.New("no member serves")
	}
}

// entryOf returns a member's entry in the list of another one, or nil.
func entryOf(ctx context.Context, asked *clientv3.Client, m *machine) (*etcdserverpb.Member, error) {
	list, err := asked.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	for _, entry := range list.Members {
		if slices.Contains(entry.PeerURLs, m.Peer) {
			return entry, nil
		}
	}
	return nil, nil
}

// replace stops and removes a member, and adds it again as a learner with an empty volume. It then promotes the learner.
func (p *play) replace(ctx context.Context, m *machine) error {
	// change repeats a change of the membership, which a cluster refuses until its members have been connected for some time.
	change := func(request func(context.Context, *clientv3.Client, *etcdserverpb.Member) error) error {
		return insist(ctx, func(ctx context.Context) error {
			asked, err := p.anyServing(ctx, m)
			if err != nil {
				return err
			}
			entry, err := entryOf(ctx, asked.admin, m)
			if err != nil {
				return err
			}
			return request(ctx, asked.admin, entry)
		})
	}
	release := m.halt(syscall.SIGTERM)
	err := change(func(ctx context.Context, asked *clientv3.Client, entry *etcdserverpb.Member) error {
		return members.RemoveFrom(entry.GetID())(ctx, asked)
	})
	if err == nil {
		m.volume.replace("")
		m.change(func() { m.joins = true })
		err = change(func(ctx context.Context, asked *clientv3.Client, _ *etcdserverpb.Member) error {
			return members.AddTo(m.Member, true, new(uint64))(ctx, asked)
		})
	}
	release()
	if err != nil {
		return err
	}
	return change(func(ctx context.Context, asked *clientv3.Client, entry *etcdserverpb.Member) error {
		return members.Promote(new(entry.GetID()))(ctx, asked)
	})
}

// restartAll restarts one member after the other, and waits until each serves again.
func (p *play) restartAll(ctx context.Context) error {
	for _, m := range p.machines {
		m.halt(syscall.SIGTERM)()
		if err := awaitServing(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

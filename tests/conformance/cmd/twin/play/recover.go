package play

// The uses of `stanchion util recover`: after the advice of doctor, and after a power cut that loses synced writes.

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/internal/harness"
)

const (
	recoverCommand = "stanchion util recover --data-dir "
	// logEnd is the path of the file that tells a member of its lost writes.
	logEnd = "member/log-end"
)

// recoverFiles carries out the plan for a stopped member.
func (p *play) recoverFiles(ctx context.Context, m *machine) error {
	args := []string{"util", "recover", "--data-dir", m.Dir, "--yes"}
	if p.day.Has(day.Backup) {
		args = append(args, "--from", p.archive)
	}
	return execute(p.command(ctx, m.Name, harness.Binary(), args...))
}

// recoverDamaged follows "No sound majority" in docs/emergencies.md. Without an archive, the operator writes a damaged key again.
func (p *play) recoverDamaged(ctx context.Context, m *machine) error {
	isCanaryLost := !p.day.Has(day.Backup) && p.readCanary(ctx, m, m.admin) != nil
	release := m.halt(syscall.SIGTERM)
	err := p.recoverFiles(ctx, m)
	release()
	if err != nil || !isCanaryLost {
		return err
	}
	return insist(ctx, func(ctx context.Context) error {
		_, err := m.admin.Put(ctx, canaryKey, canaryValue)
		return err
	})
}

// cutPower lets all disks lose an acknowledged write, and recovers the members if one advises that. The clients are locked out,
// and have not seen this write, so their history continues.
func (p *play) cutPower(ctx context.Context) error {
	defer p.lockOut()()
	logged, err := p.loseWrite(ctx)
	if err != nil {
		return err
	}
	advises := func(m *machine) bool { return strings.Contains(m.log()[logged[m]:], recoverCommand+m.Dir) }
	err = insist(ctx, func(ctx context.Context) error {
		attempt, cancel := context.WithTimeout(ctx, restartDelay)
		defer cancel()
		if slices.ContainsFunc(p.machines, advises) {
			return nil
		}
		_, err := p.anyServing(attempt, nil)
		return err
	})
	if err != nil || !slices.ContainsFunc(p.machines, advises) {
		return err
	}
	defer p.haltAll()()
	for _, m := range p.machines {
		// The disk may be full for a while.
		err = errors.Join(err, insist(ctx, func(context.Context) error { return p.recoverFiles(ctx, m) }))
	}
	return err
}

// loseWrite returns each volume to its state before a write, except for the file `log-end`. It returns the lengths of the members'
// outputs at that time.
func (p *play) loseWrite(ctx context.Context) (logged map[*machine]int, err error) {
	earlier := map[*machine]string{}
	release := p.haltAll()
	for _, m := range p.machines {
		earlier[m] = p.newDirectory("earlier")
		defer os.RemoveAll(earlier[m])
		copyFiles(m.volume.root, earlier[m])
	}
	release()
	if err = insist(ctx, func(ctx context.Context) error {
		m, err := p.anyServing(ctx, nil)
		if err == nil {
			// This entry of the log changes no revision, so the ledger stays right.
			err = p.etcdctl(ctx, m, "del", "/missing")
		}
		return err
	}); err != nil {
		return nil, err
	}
	defer p.haltAll()()
	logged = map[*machine]int{}
	for _, m := range p.machines {
		if m.isOurs() {
			end, err := os.ReadFile(filepath.Join(m.volume.root, logEnd))
			must(logEnd, errors.Join(err, os.WriteFile(filepath.Join(earlier[m], logEnd), end, 0o600)))
		}
		m.volume.replace(earlier[m])
		logged[m] = len(m.log())
	}
	return logged, nil
}

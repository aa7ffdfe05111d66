package play

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/registers"
)

// audit checks the promises about data after the day.
func (p *play) audit(morning state) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var mu sync.Mutex
	var serving []*machine
	_ = p.each(func(m *machine) error {
		err := awaitServing(ctx, m)
		p.breach(record.Whole, m.Name, err)
		if mu.Lock(); err == nil {
			serving = append(serving, m)
		}
		mu.Unlock()
		return nil
	})
	p.auditRegisters(serving)
	p.auditWatchers(serving)
	if p.day.Has(day.Users) {
		p.auditAccess(serving)
	}
	if len(serving) < len(p.machines) {
		for _, m := range serving {
			// Its repair may need the missing member, so only a wrong answer counts.
			_, _ = awaitState(m, 0)
		}
		return
	}
	p.breach(record.EqualData, "", within(patience, p.compareHashes))
	for _, m := range serving {
		// The ledger checks these answers like all others.
		_, err := awaitState(m, 0)
		p.breach(record.Whole, m.Name, err)
	}
	p.breach(record.LeasesEnd, "", within(patience, p.checkLeases))
	p.breach(record.ShownExpiry, "", p.each(checkExpiry))
	if p.day.Has(day.Backup) {
		p.auditArchive(morning)
	}
	p.inspect(true)
}

// auditAccess checks that access control is still enabled. The clients would also succeed without it.
func (p *play) auditAccess(serving []*machine) {
	for _, m := range serving {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		if status, err := m.admin.AuthStatus(ctx); err == nil && !status.Enabled {
			p.breach(record.KeptWrites, m.Name, fmt.Errorf("access control is no longer enabled at %s", m.Name))
		}
		cancel()
	}
}

// auditRegisters reads each register once more, which shows lost writes, and checks the history.
func (p *play) auditRegisters(serving []*machine) {
	keys := p.registers.Keys()
	for _, m := range serving {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		// A damaged member may refuse these reads.
		_ = p.readCanary(ctx, m, m.admin)
		together(len(keys), func(i int) {
			_ = p.registers.Do(ctx, m.admin, p.registers.Client(), registers.Input{Kind: registers.Read, Key: keys[i]})
		})
		cancel()
	}
	p.breach(record.Linearizable, "", p.registers.Judge(2*time.Minute))
}

// auditWatchers checks the events of each watcher. One whose member serves must also reach the last write.
func (p *play) auditWatchers(serving []*machine) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, w := range p.watchers {
		at, writes := w.client.at, p.ledger.below(w.prefix)
		var err error
		if len(writes) > 0 && (len(serving) == len(p.machines) || at != "" && slices.Contains(serving, p.machine(at))) {
			err = w.await(ctx, writes[len(writes)-1].revision)
		}
		p.breach(record.CompleteWatches, at, errors.Join(err, w.check(writes)))
		if w.client.name == record.Witness && !slices.ContainsFunc(p.day.Events, func(e day.Event) bool { return strings.Contains(e.At, at) }) {
			p.breach(record.PromptWatches, at, w.checkGaps(writes))
		}
	}
}

// compareHashes returns an error unless all members have the same hash at one revision. It can fail during a compaction.
func (p *play) compareHashes(ctx context.Context) error {
	if len(p.machines) == 1 {
		return nil
	}
	byHash, err := p.membersByHash(ctx)
	if len(byHash) > 1 {
		return fmt.Errorf("these groups of members have different hashes: %v", slices.Sorted(maps.Values(byHash)))
	}
	return err
}

// membersByHash groups the members by their hashes at one revision.
func (p *play) membersByHash(ctx context.Context) (map[uint32]string, error) {
	got, err := p.machines[0].admin.Get(ctx, canaryKey, clientv3.WithCountOnly())
	if err != nil {
		return nil, err
	}
	byHash := map[uint32]string{}
	for _, m := range p.machines {
		answer, err := m.admin.HashKV(ctx, m.Client, got.Header.Revision)
		if err != nil {
			return nil, fmt.Errorf("the hash of %s: %w", m.Name, err)
		}
		byHash[answer.Hash] += m.Name
	}
	return byHash, nil
}

// checkLeases returns an error while a short lease from before noon has its key. The long lease must still exist.
func (p *play) checkLeases(ctx context.Context) error {
	admin := p.machines[0].admin
	got, err := admin.Get(ctx, leasePrefix, clientv3.WithPrefix(), clientv3.WithMaxCreateRev(p.noonRevision))
	if err != nil {
		return err
	}
	if len(got.Kvs) > 0 {
		return fmt.Errorf("%s still exists", writeOf(got.Kvs[0]))
	}
	long, err := admin.TimeToLive(ctx, p.longLease)
	if err == nil && long.TTL <= 0 {
		p.breach(record.LeasesLast, "", fmt.Errorf("a lease of %s has ended", forever))
	}
	return err
}

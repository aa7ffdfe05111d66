package play

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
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
	if len(serving) < len(p.machines) {
		return
	}
	p.breach(record.EqualData, "", within(patience, p.compareHashes))
	p.breach(record.Linearizable, "", p.findLostWrite())
	if p.day.Has(day.Backup) {
		p.auditArchive(morning)
	}
	p.inspect(true)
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
	for pair, revision := range p.registers.Acknowledged() {
		p.acknowledge(pair.Key, pair.Value, revision)
	}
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

// findLostWrite looks for an acknowledged write whose key is missing or older now. No client deletes such keys.
func (p *play) findLostWrite() error {
	// The salvage of a single member may lose keys, and names them.
	if p.day.Size == 1 && p.day.Destroyed() != "" {
		return nil
	}
	var final state
	if err := within(patience, func(ctx context.Context) (err error) {
		final, err = readState(ctx, p.machines[0].admin, 0, clientv3.WithKeysOnly())
		return err
	}); err != nil {
		p.breach(record.Whole, p.machines[0].Name, err)
		return nil
	}
	p.ledger.mu.Lock()
	defer p.ledger.mu.Unlock()
	for _, written := range p.ledger.writes {
		if final.keys[written.key].revision < written.revision {
			return fmt.Errorf("the acknowledged write of %s is lost", written)
		}
	}
	return nil
}

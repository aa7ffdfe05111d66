package play

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
)

// state has all keys at one revision, each with its last write.
type state struct {
	revision int64
	keys     map[string]stored
}

// stored is all that a member tells about a key.
type stored struct {
	write
	created, version, lease int64
}

func (s state) add(kv *mvccpb.KeyValue) {
	s.keys[string(kv.Key)] = stored{writeOf(kv), kv.CreateRevision, kv.Version, kv.Lease}
}

// differs returns an error with a key that another state lacks or has in another form.
func (s state) differs(other state) error {
	for key, expected := range s.keys {
		if other.keys[key] != expected {
			return fmt.Errorf("it lacks the value, version or lease of %s", expected)
		}
	}
	if len(other.keys) != len(s.keys) {
		return fmt.Errorf("it has %d keys instead of %d", len(other.keys), len(s.keys))
	}
	return nil
}

func readState(ctx context.Context, c *clientv3.Client, revision int64, options ...clientv3.OpOption) (state, error) {
	s := state{revision, map[string]stored{}}
	// Pages keep the member's memory small.
	for from := "/"; ; {
		got, err := c.Get(ctx, from, append(options, clientv3.WithFromKey(), clientv3.WithRev(revision), clientv3.WithLimit(500))...)
		if err != nil {
			return s, err
		}
		for _, kv := range got.Kvs {
			s.add(kv)
			from = string(kv.Key) + "\x00"
		}
		if !got.More {
			return s, nil
		}
	}
}

// awaitState reads all keys at a member. It repeats that after an error, because the read itself can start a repair.
func awaitState(m *machine, revision int64) (state, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	for {
		s, err := readState(ctx, m.admin, revision)
		if err == nil {
			return s, nil
		}
		if errors.Is(err, rpctypes.ErrCompacted) || !pause(ctx, time.Second) {
			return s, fmt.Errorf("%s does not return all keys: %w", m.Name, err)
		}
	}
}

// newState writes a key and returns the state after it. It reads the keys only if there is an archive to compare them with.
func (p *play) newState() (s state, err error) {
	admin := p.machines[0].admin
	err = within(patience, func(ctx context.Context) error {
		put, err := admin.Put(ctx, "/mark", "")
		if err == nil {
			s.revision = put.Header.Revision
		}
		return err
	})
	if err != nil || !p.day.Has(day.Backup) || p.release != harness.Ours {
		return s, err
	}
	return awaitState(p.machines[0], s.revision)
}

// mark returns the state before the day. It waits until the archive and the standby have it.
func (p *play) mark() state {
	s, err := p.newState()
	must("the state before the day", err)
	if s.keys != nil {
		must("the archive before the day", p.awaitRestorable(s))
	}
	if p.standby != nil {
		p.standby.admin = p.connect(p.newLine(day.Fast), "root", p.standby.Client)
		must("the standby before the day", p.awaitStandby(s))
	}
	return s
}

// betweenHistories is part of the refusal of a state that is later than one history, and earlier than the base of the next one.
const betweenHistories = "it is between two histories"

// auditArchive restores the states before and after the day, and one at a time in between.
func (p *play) auditArchive(morning state) {
	if evening, err := p.newState(); err == nil {
		err = p.awaitRestorable(evening)
		// A leader whose log lacks the last archived entries begins a new history, and its base can be later than the mark.
		if err != nil && strings.Contains(err.Error(), betweenHistories) {
			if evening, err = p.newState(); err == nil {
				err = p.awaitRestorable(evening)
			}
		}
		p.breach(record.ExactRestores, "", err)
		if p.standby != nil {
			p.breach(record.StandbyFollows, day.StandbyName, p.awaitStandby(evening))
		}
	} else {
		p.breach(record.Whole, "a", err)
	}
	if p.day.Hit(day.Restore) != "" {
		return
	}
	p.breach(record.ExactRestores, "", p.checkRestore(morning, "before the day"))
	if p.day.Hit(day.ClockAhead, day.ClockBehind) == "" {
		p.breach(record.TimedRestores, "", p.checkRestoreAtNoon())
	}
}

// awaitRestorable repeats a restore while it is refused. Its first result must be right.
func (p *play) awaitRestorable(expected state) error {
	var found state
	err := within(patience, func(context.Context) (err error) {
		if found, err = p.restoreAt(fmt.Sprint(expected.revision)); err != nil {
			time.Sleep(time.Second)
		}
		return err
	})
	return expected.checkRestored("of now", found, err)
}

func (p *play) checkRestore(expected state, when string) error {
	found, err := p.restoreAt(fmt.Sprint(expected.revision))
	return expected.checkRestored(when, found, err)
}

// checkRestored takes the result of a restore of this state.
func (s state) checkRestored(when string, found state, err error) error {
	if err == nil {
		err = s.differs(found)
	}
	if err != nil {
		return fmt.Errorf("the state %s, at revision %d: %w", when, s.revision, err)
	}
	return nil
}

// untimed matches the refusals of a time for which the archive has no single state.
var untimed = regexp.MustCompile(`times of the writes .* are unknown|the archive lacks this state|does not select one state`)

// checkRestoreAtNoon restores the state at a time. It must have the writes that were acknowledged well before, and none that
// began well after.
func (p *play) checkRestoreAtNoon() error {
	// Times in the archive are exact to the second.
	const margin = 2 * time.Second
	found, err := p.restoreAt(fmt.Sprint("@", p.began.Load().Add(noon+margin).Unix()))
	later := p.registers.FirstRevisionSince(p.registers.Age() - p.now() + noon + 2*margin)
	switch {
	case err != nil && untimed.MatchString(err.Error()) && p.mayChangeLeader():
		return nil
	case err != nil:
		return fmt.Errorf("the state at a time: %w", err)
	case found.revision < p.noonRevision:
		return fmt.Errorf("the state at a time has revision %d, although %d was acknowledged before", found.revision, p.noonRevision)
	case found.revision >= later:
		return fmt.Errorf("the state at a time has revision %d, although %d was written later", found.revision, later)
	}
	var writes []write
	for _, key := range found.keys {
		writes = append(writes, key.write)
	}
	if breaches := p.ledger.checkRange(keyRange{"/", noEnd}, found.revision, writes); len(breaches) > 0 {
		return fmt.Errorf("the state at a time: %s", breaches[0].Detail)
	}
	expected, err := awaitState(p.machines[0], found.revision)
	if err != nil {
		p.breach(record.Whole, "a", unlessCompacted(err))
		return nil
	}
	return expected.checkRestored("at a time", found, nil)
}

// mayChangeLeader returns whether an event can interrupt the member that writes the archive.
func (p *play) mayChangeLeader() bool {
	return slices.ContainsFunc(p.day.Events, func(e day.Event) bool { return e.Kind != day.Snapshot && e.Kind != day.Defrag })
}

// noon is the middle of the day.
const noon = day.Length / 2

// restoreAt restores a data directory from the archive, and reads its database with bbolt.
func (p *play) restoreAt(at string) (state, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	dir := filepath.Join(p.newDirectory("restored"), "data")
	defer os.RemoveAll(dir)
	s := state{keys: map[string]stored{}}
	err := execute(p.command(ctx, "", harness.Binary(), "util", "restore", "--from="+p.archive, "--at="+at, "--bump-revision=0", "--data-dir="+dir))
	if err != nil {
		return s, err
	}
	db, err := bbolt.Open(filepath.Join(dir, database), 0, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return s, err
	}
	err = db.View(func(tx *bbolt.Tx) error {
		has := func(bucket string, name []byte) bool {
			b := tx.Bucket([]byte(bucket))
			return b != nil && b.Get(name) != nil
		}
		if !has("lease", binary.BigEndian.AppendUint64(nil, uint64(p.longLease))) {
			return errors.New("it lacks the lease of the witness")
		}
		if p.day.Has(day.Users) && !(has("auth", []byte("authEnabled")) && has("authUsers", []byte(record.Witness)) && has("authRoles", []byte("clients"))) {
			return errors.New("it lacks the access control")
		}
		// The name of a row is its revision. That of a deletion has one more byte.
		const revisionSize = 17
		return tx.Bucket([]byte("key")).ForEach(func(name, row []byte) error {
			var kv mvccpb.KeyValue
			err := proto.Unmarshal(row, &kv)
			s.revision = int64(binary.BigEndian.Uint64(name))
			if s.add(&kv); len(name) > revisionSize {
				delete(s.keys, string(kv.Key))
			}
			return err
		})
	})
	return s, errors.Join(err, db.Close())
}

// awaitStandby waits until the standby has a state and passes its probes.
func (p *play) awaitStandby(expected state) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var found state
	if err := insist(ctx, func(context.Context) (err error) {
		for _, path := range []string{"/livez", "/readyz", "/health"} {
			if page, isOK := p.fetch(ctx, p.standby.Client+path); !isOK {
				return fmt.Errorf("%s fails: %s", path, page)
			}
		}
		found, err = readState(ctx, p.standby.admin, expected.revision, clientv3.WithSerializable())
		return err
	}); err != nil {
		return err
	}
	return expected.differs(found)
}

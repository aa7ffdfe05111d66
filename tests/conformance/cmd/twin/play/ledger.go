package play

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"stanchion.invalid/conformance/cmd/twin/record"
)

// write is a put of a single key. Its revision is 0 until it is answered.
type write struct {
	revision int64
	key      string
	checksum uint32
}

func newWrite(revision int64, key, value []byte) write {
	return write{revision, string(key), crc32.ChecksumIEEE(value)}
}

func writeOf(kv *mvccpb.KeyValue) write { return newWrite(kv.ModRevision, kv.Key, kv.Value) }

func (w write) String() string { return fmt.Sprintf("%s at revision %d", w.key, w.revision) }

// entry is an acknowledged write, with the period of its request.
type entry struct {
	write
	record.Span
}

// lost returns the breach of a write that an answer contradicts.
func (e entry) lost(evidence string) record.Breach {
	detail := fmt.Sprintf("the write of %s was acknowledged, but %s", e.write, evidence)
	return record.Breach{Promise: record.KeptWrites, Key: e.key, Written: e.From, WriteTime: e.Length(), Detail: detail}
}

// ledger has all that clients have sent, and what was acknowledged of it.
type ledger struct {
	mu   sync.Mutex
	sent map[write]bool
	// byKey omits keys with a lease. Nobody deletes the others.
	byKey map[string][]entry
	// byRevision has one write of each transaction.
	byRevision map[int64]entry
	newest     int64
	// compactions has the revision of each request for one.
	compactions []int64
}

func newLedger() *ledger {
	return &ledger{sent: map[write]bool{}, byKey: map[string][]entry{}, byRevision: map[int64]entry{}}
}

// send enters a value that the key may have from now on.
func (l *ledger) send(key, value []byte) {
	w := newWrite(0, key, value)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent[w] = true
}

// claim enters the revision of an acknowledged transaction. No other one may have it.
func (l *ledger) claim(e entry) (breaches []record.Breach) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if other, isTaken := l.byRevision[e.revision]; isTaken {
		breaches = append(breaches, other.lost(fmt.Sprint("so was that of ", e.write)))
	}
	l.byRevision[e.revision], l.newest = e, max(l.newest, e.revision)
	return breaches
}

// keep enters a write that must last until the next one of its key.
func (l *ledger) keep(e entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byKey[e.key] = append(l.byKey[e.key], e)
}

// revision returns the highest revision of an acknowledged write.
func (l *ledger) revision() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.newest
}

// compact enters a request for a compaction.
func (l *ledger) compact(revision int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.compactions = append(l.compactions, revision)
}

// compactionsFrom counts the requests for a compaction at this revision or a later one.
func (l *ledger) compactionsFrom(revision int64) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(l.compactions), func(at int64) bool { return at < revision }))
}

// below returns the acknowledged writes with a prefix, in order.
func (l *ledger) below(prefix string) (entries []entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, ofKey := range l.byKey {
		if strings.HasPrefix(key, prefix) {
			entries = append(entries, ofKey...)
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.revision, b.revision) })
	return entries
}

// keyRange has the two keys of a range request.
type keyRange struct{ from, to string }

// noEnd is the end of a range that has all later keys.
const noEnd = "\x00"

func (r keyRange) has(key string) bool {
	return key == r.from || key > r.from && (r.to == noEnd || key < r.to)
}

// mostBreaches limits the breaches of one kind in an answer. It exceeds 1, so that an excused key hides no other.
const mostBreaches = 2

// checkValues finds values that nobody has sent for their keys.
func (l *ledger) checkValues(found ...write) (breaches []record.Breach) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range found {
		if !l.sent[write{0, w.key, w.checksum}] && len(breaches) < mostBreaches {
			breaches = append(breaches, record.Breach{Promise: record.RightValues, Key: w.key, Detail: fmt.Sprint("nobody has sent the value of ", w)})
		}
	}
	return breaches
}

// checkRange takes all keys of a range at a revision. It finds wrong values, and the oldest writes that they lack.
func (l *ledger) checkRange(keys keyRange, revision int64, found []write) []record.Breach {
	wrong := l.checkValues(found...)
	present := make(map[string]write, len(found))
	for _, w := range found {
		present[w.key] = w
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	candidates := l.byKey
	if keys.to == "" {
		candidates = map[string][]entry{keys.from: l.byKey[keys.from]}
	}
	var lost []record.Breach
	for key, entries := range candidates {
		if !keys.has(key) {
			continue
		}
		w := present[key]
		for _, e := range entries {
			if w.revision < e.revision && e.revision <= revision {
				lost = append(lost, e.lost(fmt.Sprintf("revision %d lacks it", revision)))
			} else if w.revision == e.revision && w != e.write && l.sent[write{0, key, w.checksum}] {
				lost = append(lost, e.lost("it has the value of another write"))
			}
		}
	}
	slices.SortFunc(lost, func(a, b record.Breach) int { return cmp.Compare(a.Written, b.Written) })
	return append(wrong, lost[:min(mostBreaches, len(lost))]...)
}

// isWrittenBetween returns whether a key has an acknowledged write between two revisions.
func (l *ledger) isWrittenBetween(key string, after, before int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.byKey[key], func(e entry) bool { return after < e.revision && e.revision < before })
}

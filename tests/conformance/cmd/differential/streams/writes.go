// This file makes the writes, and derives their events without a watch.

package streams

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"stanchion.invalid/conformance/internal/harness"
)

// A key is the prefix of its phase, the number of its group, and its number in the group.
const (
	groups       = 3
	keysPerGroup = 4
)

// write is a transaction that takes effect once, however often it is sent. It creates its marker, which no watcher sees.
type write struct {
	marker     []byte
	operations []*pb.RequestOp
	member     int
}

func put(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

func remove(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
}

// drawWrites returns writes of one or two keys.
func (l *load) drawWrites(count, valueSize int) []write {
	writes := make([]write, count)
	for i := range writes {
		l.drawn++
		w := write{marker: fmt.Append(nil, "markers/", l.prefix, l.drawn), member: l.random.IntN(memberCount)}
		for _, number := range l.random.Perm(groups * keysPerGroup)[:1+l.random.IntN(2)] {
			key := fmt.Appendf(nil, "%s%d/%d", l.prefix, number%groups, number/groups)
			operation := put(key, fmt.Appendf(nil, "%-*d", valueSize, l.drawn))
			if l.random.IntN(6) == 0 {
				operation = remove(key)
			}
			w.operations = append(w.operations, operation)
		}
		writes[i] = w
	}
	return writes
}

// writeAll begins one write after each gap, and waits until all are acknowledged.
func (l *load) writeAll(writes []write, gap time.Duration) error {
	var writers sync.WaitGroup
	for _, w := range writes {
		writers.Go(func() {
			if err := l.write(w); err != nil {
				l.abort(fmt.Errorf("write %s: %w", w.marker, err))
			}
		})
		time.Sleep(gap)
	}
	writers.Wait()
	return context.Cause(l.ctx)
}

func (l *load) write(w write) error {
	request := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: w.marker, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}},
		Success: append([]*pb.RequestOp{put(w.marker, nil)}, w.operations...),
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: w.marker}}}},
	}
	for member := w.member; ; member++ {
		// etcd does not tell that a write is lost with its leader. The limit grows for a slow machine.
		ctx, cancel := context.WithTimeout(l.ctx, time.Duration(2+member-w.member)*time.Second)
		response, err := l.cluster.kv(member).Txn(ctx, request)
		cancel()
		if err == nil {
			return l.history.add(w, response)
		}
		// In a change of the leader, etcd also returns errors of raft with the code Unknown.
		if !harness.Transient(err) && !l.change.hasBegun() || !sleep(l.ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// history has the acknowledged writes by their revisions.
type history struct {
	lock   sync.Mutex
	writes map[int64]write
}

func (h *history) add(w write, response *pb.TxnResponse) error {
	revision := response.Header.Revision
	if !response.Succeeded {
		markers := response.Responses[0].GetResponseRange().GetKvs()
		if len(markers) == 0 {
			return errors.New("the comparison finds the marker, but the range does not")
		}
		revision = markers[0].ModRevision
	}
	h.lock.Lock()
	defer h.lock.Unlock()
	if other, ok := h.writes[revision]; ok {
		return fmt.Errorf("%s has revision %d too", other.marker, revision)
	}
	if h.writes == nil {
		h.writes = map[int64]write{}
	}
	h.writes[revision] = w
	return nil
}

// events returns the events of all writes in order, with the previous pairs.
func (h *history) events() (events []*mvccpb.Event) {
	store := map[string]*mvccpb.KeyValue{}
	for _, revision := range slices.Sorted(maps.Keys(h.writes)) {
		for _, operation := range h.writes[revision].operations {
			if request := operation.GetRequestPut(); request != nil {
				pair := &mvccpb.KeyValue{Key: request.Key, Value: request.Value, CreateRevision: revision, ModRevision: revision, Version: 1}
				previous := store[string(pair.Key)]
				if previous != nil {
					pair.CreateRevision, pair.Version = previous.CreateRevision, previous.Version+1
				}
				store[string(pair.Key)] = pair
				events = append(events, &mvccpb.Event{Kv: pair, PrevKv: previous})
			} else if previous := store[string(operation.GetRequestDeleteRange().Key)]; previous != nil {
				delete(store, string(previous.Key))
				tombstone := &mvccpb.KeyValue{Key: previous.Key, ModRevision: revision}
				events = append(events, &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: tombstone, PrevKv: previous})
			}
		}
	}
	return events
}

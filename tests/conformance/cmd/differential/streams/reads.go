// This file has the phase that compares watches with reads at the same member, while it applies bursts of writes.

package streams

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func reads(l *load) error {
	var readers sync.WaitGroup
	var isDone atomic.Bool
	defer readers.Wait()
	defer isDone.Store(true)
	for member := range memberCount {
		readers.Go(func() {
			for !isDone.Load() {
				if err := l.watchAfterRead(member); err != nil {
					l.abort(fmt.Errorf("watch after a read at m%d: %w", member, err))
					return
				}
			}
		})
	}
	for range 3 {
		// Large transactions keep a member busy with one batch for several calls of a reader.
		writes := l.drawWrites(25, 10)
		for i := range writes {
			for number := range 100 {
				writes[i].operations = append(writes[i].operations, put(fmt.Append(nil, l.prefix, "more/", number), nil))
			}
		}
		if err := l.writeAll(writes, 0); err != nil {
			return err
		}
	}
	return nil
}

// watchAfterRead records the confirmation of a live watcher and its progress, which it requests just after a read.
func (l *load) watchAfterRead(member int) error {
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(l.cluster.conns[member]).Watch(ctx)
	if err != nil {
		return err
	}
	read, err := l.cluster.kv(member).Range(ctx, &pb.RangeRequest{Key: unwatchedKey, Serializable: true})
	if err != nil {
		return err
	}
	s := &session{stream: stream, record: &record{
		name: fmt.Sprint("a new stream at m", member), identity: l.cluster.identities[member], live: true,
		watchers: []*pb.WatchCreateRequest{{Key: unwrittenKey, StartRevision: read.Header.Revision + 1}},
	}}
	l.keep(s.record)
	s.send(creation(&pb.WatchCreateRequest{Key: unwrittenKey}))
	s.requestProgressAfter(read)
	for range 2 {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		s.responses = append(s.responses, response)
	}
	return nil
}

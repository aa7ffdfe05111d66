package play

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
)

// checkExpiry follows two keys with one short lease, live and from the history. The watchers of the day see only puts of single keys.
func checkExpiry(m *machine) error {
	const ttl = 2 * time.Second
	ctx, cancel := context.WithTimeout(context.Background(), ttl+2*timeout)
	defer cancel()
	prefix := "/witness/expiry/" + m.Name
	// Watch returns when the member has confirmed it.
	live := m.admin.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
	lease, err := m.admin.Grant(ctx, int64(ttl.Seconds()))
	if err != nil {
		return err
	}
	var kvs []*mvccpb.KeyValue
	for _, key := range []string{prefix + "1", prefix + "2"} {
		put, err := m.admin.Put(ctx, key, key, clientv3.WithLease(lease.ID))
		if err != nil {
			return err
		}
		revision := put.Header.Revision
		kvs = append(kvs, &mvccpb.KeyValue{
			Key: []byte(key), Value: []byte(key), CreateRevision: revision, ModRevision: revision, Version: 1, Lease: int64(lease.ID),
		})
	}
	if err := awaitExpiry(live, kvs...); err != nil {
		return err
	}
	past := m.admin.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(kvs[0].ModRevision))
	if err := awaitExpiry(past, kvs...); err != nil {
		return fmt.Errorf("in the history, %w", err)
	}
	// A member need not answer while a watch catches up.
	go func() {
		for pause(ctx, 100*time.Millisecond) {
			_ = m.admin.RequestProgress(ctx)
		}
	}()
	if response, isOpen := <-past; !isOpen || !response.IsProgressNotify() {
		return fmt.Errorf("%s answers no request for progress", m.Name)
	}
	return nil
}

// awaitExpiry returns an error unless a watch shows the puts of the keys, and then their deletions.
func awaitExpiry(responses clientv3.WatchChan, kvs ...*mvccpb.KeyValue) error {
	var events []*mvccpb.Event
	for _, kind := range []mvccpb.Event_EventType{mvccpb.PUT, mvccpb.DELETE} {
		for _, kv := range kvs {
			for len(events) == 0 {
				response, isOpen := <-responses
				if !isOpen {
					return fmt.Errorf("the watch lacks the %s of %s", kind, kv.Key)
				}
				events = response.Events
			}
			e, shown := events[0], events[0].Kv
			if kind == mvccpb.DELETE {
				shown = e.PrevKv
			}
			if e.Type != kind || !proto.Equal(shown, kv) {
				return fmt.Errorf("the watch has %v instead of the %s of %v", e, kind, kv)
			}
			events = events[1:]
		}
	}
	return nil
}

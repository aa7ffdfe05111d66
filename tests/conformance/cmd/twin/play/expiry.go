package play

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
)

// checkExpiry follows a key with a short lease. The watchers of the day name their first revision, and see no deletion.
func checkExpiry(m *machine) error {
	const ttl = 2 * time.Second
	ctx, cancel := context.WithTimeout(context.Background(), ttl+2*timeout)
	defer cancel()
	key := "/witness/expiry/" + m.Name
	// Watch returns when the member has confirmed it.
	responses := m.admin.Watch(ctx, key, clientv3.WithPrevKV())
	lease, err := m.admin.Grant(ctx, int64(ttl.Seconds()))
	if err != nil {
		return err
	}
	put, err := m.admin.Put(ctx, key, key, clientv3.WithLease(lease.ID))
	if err != nil {
		return err
	}
	revision := put.Header.Revision
	return awaitExpiry(responses, &mvccpb.KeyValue{
		Key: []byte(key), Value: []byte(key), CreateRevision: revision, ModRevision: revision, Version: 1, Lease: int64(lease.ID),
	})
}

// awaitExpiry returns an error unless a watch shows the put of a key, and then its deletion.
func awaitExpiry(responses clientv3.WatchChan, kv *mvccpb.KeyValue) error {
	next := mvccpb.PUT
	for response := range responses {
		for _, e := range response.Events {
			switch {
			case e.Type == next && next == mvccpb.PUT && proto.Equal(e.Kv, kv):
				next = mvccpb.DELETE
			case e.Type == next && next == mvccpb.DELETE && proto.Equal(e.PrevKv, kv):
				return nil
			default:
				return fmt.Errorf("the watch has %v instead of the %s of %v", e, next, kv)
			}
		}
	}
	return fmt.Errorf("the watch lacks the %s of %s", next, kv.Key)
}

package play

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

const (
	kB, MB = 1000, 1000 * 1000
	// rush is the time at which clients send their largest requests. Most events have begun then, and paused clients have paused.
	rush = 6 * time.Second
	// listTimeout is the default time limit of kube-apiserver.
	listTimeout = time.Minute
)

// workloads has a function for each kind of client. It writes the data that the client needs, and schedules its requests.
var workloads = map[day.ClientKind]func(*client){
	day.Kubernetes: kubernetes,
	day.Locks:      locks,
	day.Leases:     leases,
	day.Large:      large,
	day.Burst:      burst,
	day.Uploads:    uploads,
	day.Lists:      lists,
	day.TxnRanges:  txnRanges,
	day.JSON:       jsonLists,
	day.Reloader:   reloader,
}

// fill writes keys before the day begins, in transactions of up to 1 MB.
func (p *play) fill(prefix string, count, size int) {
	batch := min(100, MB/size)
	for first := 0; first < count; first += batch {
		var puts []clientv3.Op
		for i := first; i < min(first+batch, count); i++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%05d", prefix, i), filler(size)))
		}
		prepare("the keys of "+prefix, func(ctx context.Context) error {
			_, err := p.machines[0].admin.Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
}

// kubernetes updates and reads objects, waits for their events, lists them in pages, and compacts.
func kubernetes(c *client) {
	const prefix, objects, page = "/registry/pods/", 1000, 500
	p := c.play
	p.fill(prefix+"old/", objects, 2*kB)
	events := c.watch(prefix + "new/")
	for range 3 {
		p.every(400*time.Millisecond, func() {
			key, value, revision := fmt.Sprint(prefix, "new/", rand.IntN(objects)), filler(2*kB), int64(0)
			sent := time.Now()
			c.do("update", func(ctx context.Context) error {
				got, err := c.Get(ctx, key)
				if err != nil {
					return err
				}
				unchanged := clientv3.Compare(clientv3.ModRevision(key), "<", got.Header.Revision+1)
				txn, err := c.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
				if err != nil {
					return err
				}
				if txn.Succeeded {
					revision = txn.Header.Revision
				}
				p.breach(record.Linearizable, c.at, p.ledger.checkUpdate(key, got.Header.Revision, txn))
				return nil
			})
			if revision > 0 {
				c.awaitEvent(timeout, "event", sent, func(ctx context.Context) error { return events.await(ctx, revision) })
			}
		})
	}
	var listed int64
	p.every(3*time.Second, func() {
		c.doWithin(listTimeout, "list", func(ctx context.Context) error {
			for from, revision, left := prefix, int64(0), int64(0); ; {
				got, err := c.Get(ctx, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(page), clientv3.WithRev(revision))
				if err == nil && revision > 0 && got.Count != left {
					p.breach(record.Linearizable, c.at, fmt.Errorf("a page counts %d keys, but the former one has left %d", got.Count, left))
				}
				if err != nil || !got.More || len(got.Kvs) == 0 {
					listed = revision
					return err
				}
				if revision == 0 {
					revision = got.Header.Revision
				}
				left = got.Count - int64(len(got.Kvs))
				from = string(got.Kvs[len(got.Kvs)-1].Key) + "\x00"
			}
		})
		if now := p.now(); listed > 0 && now > day.Length*3/4 {
			c.do("compact", func(ctx context.Context) error {
				_, err := c.Compact(ctx, listed)
				return unlessCompacted(err)
			})
		}
	})
}

// checkUpdate returns an error unless an update has succeeded just if its key is unchanged since the revision `read`.
func (l *ledger) checkUpdate(key string, read int64, txn *clientv3.TxnResponse) error {
	showsChange := slices.ContainsFunc(txn.Responses, func(r *pb.ResponseOp) bool {
		kvs := r.GetResponseRange().GetKvs()
		return len(kvs) > 0 && kvs[0].ModRevision > read
	})
	if txn.Succeeded && l.isWrittenBetween(key, read, txn.Header.Revision) || !txn.Succeeded && !showsChange {
		return fmt.Errorf("the compare of %s with revision %d is %t at revision %d", key, read, txn.Succeeded, txn.Header.Revision)
	}
	return nil
}

// locks has three sessions that take turns to raise a counter under a lock.
func locks(c *client) {
	const counter = "/locks/counter"
	// An interrupted Lock deletes its key without a time limit, until the client is closed.
	context.AfterFunc(c.play.working, func() { c.Close() })
	for range 3 {
		var session *concurrency.Session
		prepare("a session", func(context.Context) (err error) {
			session, err = concurrency.NewSession(c.Client)
			return err
		})
		lock := concurrency.NewMutex(session, "/locks/lock")
		c.play.every(time.Second, func() {
			if c.doWithin(listTimeout, "lock", lock.Lock) {
				c.do("raise", func(ctx context.Context) error { return c.raise(ctx, counter, lock) })
			}
			// A failed attempt may have left its key too.
			for c.play.working.Err() == nil && !c.do("unlock", func(ctx context.Context) error {
				_, err := c.Delete(ctx, fmt.Sprintf("/locks/lock/%x", session.Lease()))
				return err
			}) {
				time.Sleep(time.Second)
			}
		})
	}
}

// raise reads a key and writes it again. Nobody else may write it in between while the lock is held.
func (c *client) raise(ctx context.Context, key string, lock *concurrency.Mutex) error {
	before, err := c.Get(ctx, key)
	if err != nil {
		return err
	}
	txn, err := c.Txn(ctx).If(lock.IsOwner()).Then(clientv3.OpPut(key, filler(8), clientv3.WithPrevKV())).Commit()
	if err != nil {
		return err
	}
	if !txn.Succeeded || len(txn.Responses) == 0 {
		return errors.New("the holder does not own its lock")
	}
	if last := txn.Responses[0].GetResponsePut().GetPrevKv(); last != nil && last.ModRevision > before.Header.Revision {
		c.play.breach(record.ExclusiveLocks, c.at, fmt.Errorf("another holder has written %s at revision %d", key, last.ModRevision))
	}
	return nil
}

// leases is granted 2,000 leases of 6 s at once, and keeps them on one stream.
func leases(c *client) {
	const count, ttl = 2000, 6
	lose := c.mustLast(record.KeepLeases)
	var granted atomic.Int64
	lack := c.mustLast("get all leases")
	c.play.at(day.Length-time.Second, func() {
		if n := granted.Load(); n < count {
			lack(fmt.Errorf("%d of %d leases were granted", n, count))
		}
	})
	var server atomic.Uint64
	keep := func() error {
		var lease *clientv3.LeaseGrantResponse
		if err := insist(c.play.working, func(ctx context.Context) (err error) {
			lease, err = c.Grant(ctx, ttl)
			return err
		}); err != nil {
			return err
		}
		isSample := granted.Add(1)%100 == 0
		renewals, err := c.KeepAlive(c.play.working, lease.ID)
		if err != nil {
			return err
		}
		for renewal := range renewals {
			server.Store(renewal.GetMemberId())
			if isSample && c.hasEnded(lease.ID) {
				c.play.confirmed.noteEnd(int64(lease.ID))
				return errors.New("a lease has ended despite its renewal")
			}
		}
		return streamError{errors.New("a lease was not renewed in time"), c.play.founders[fmt.Sprintf("%x", server.Load())]}
	}
	c.play.at(0, func() {
		together(count, func(int) {
			if err := keep(); c.play.working.Err() == nil {
				lose(err)
			}
		})
	})
}

// hasEnded returns false if the member does not answer.
func (c *client) hasEnded(lease clientv3.LeaseID) bool {
	ctx, cancel := context.WithTimeout(c.play.working, time.Second)
	defer cancel()
	left, err := c.TimeToLive(ctx, lease)
	return err == nil && left.TTL < 0
}

// large has 24 watchers of a key that gets values of 1 MB. The pace is that of the watchers, and the writer is fast.
// It also waits for the event of a second such key, which only it watches.
func large(c *client) {
	const key, ownKey = "/large/value", "/large/own"
	var watchers []*watcher
	for range 24 {
		watchers = append(watchers, c.another().watch(key))
	}
	writer := c.play.newClient("large-writer", c.at, day.Fast)
	own := writer.watch(ownKey)
	c.play.everyFrom(rush+time.Second, 6*time.Second, func() {
		sent := time.Now()
		if revision := writer.put("put", ownKey, filler(MB)); revision > 0 {
			writer.awaitEvent(timeout, "event", sent, func(ctx context.Context) error { return own.await(ctx, revision) })
		}
	})
	c.play.everyFrom(rush-time.Second, 6*time.Second, func() {
		sent := time.Now()
		if revision := writer.put("put", key, filler(MB)); revision > 0 {
			c.play.tasks.Go(func() {
				c.awaitEvent(listTimeout, "events", sent, func(ctx context.Context) (err error) {
					for _, w := range watchers {
						err = errors.Join(err, w.await(ctx, revision))
					}
					return err
				})
			})
		}
	})
}

// burst sends 300 puts of 20 kB at once, again and again.
func burst(c *client) {
	c.play.everyFrom(rush, 6*time.Second, func() {
		together(300, func(i int) { c.put("put", fmt.Sprint("/burst/", i), filler(20*kB)) })
	})
}

// uploads sends 40 puts of 1 MB at once.
func uploads(c *client) {
	var values [40]string
	for i := range values {
		values[i] = filler(MB)
	}
	c.play.at(rush, func() {
		together(len(values), func(i int) {
			c.doWithin(listTimeout, "put", func(ctx context.Context) error {
				_, err := c.Put(ctx, fmt.Sprint("/uploads/", i), values[i])
				return err
			})
		})
	})
}

// reloader watches a large configuration. After each event, it lists all keys before it takes the next event.
func reloader(c *client) {
	const prefix, bundle, items = "/config/main/", "/config/main/bundle", 20_000
	p := c.play
	p.fill(prefix+"items/", items, 20)
	// In most languages, gRPC has a fixed window, and the client library has no buffer for events.
	c = c.another(grpc.WithStaticStreamWindowSize(64 << 10))
	// Without an event, there is no list to compare.
	var isDue, hasEvent atomic.Bool
	lack := c.mustLast("get an event")
	p.at(day.Length-time.Second, func() {
		if isDue.Load() && !hasEvent.Load() {
			lack(errors.New("the watch has had none"))
		}
	})
	p.every(time.Second, func() {
		ctx, cancel := context.WithCancel(p.working)
		defer cancel()
		stream, err := pb.NewWatchClient(c.ActiveConnection()).Watch(ctx)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(bundle)}}})
		}
		for err == nil {
			var response *pb.WatchResponse
			response, err = stream.Recv()
			for _, e := range response.GetEvents() {
				c.checkEvent(bundle, e)
				hasEvent.Store(true)
			}
			if len(response.GetEvents()) > 0 && pause(ctx, time.Second) {
				c.doWithin(listTimeout, "list", c.list(prefix+"items/"))
			}
		}
	})
	writer := p.newClient("reloader-writer", c.at, day.Fast)
	p.everyFrom(rush, 8*time.Second, func() {
		for range 2 {
			// A put that fails or is late has its own verdict.
			if writer.put("put", bundle, filler(MB)) > 0 && p.now() < day.Length-timeout {
				isDue.Store(true)
			}
		}
	})
}

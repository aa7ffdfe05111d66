package main

// The calls that wait at a sick member. None may fail sooner than with etcd.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// stall is a time that etcd's calls outlast.
const stall = 5 * time.Second

// judgeStall begins calls throughout a stall. All must succeed. The gateway shows the errors that the Go client would repeat.
func (t *trial) judgeStall() error {
	key := prefix + "stall"
	calls := map[string]func(context.Context) error{
		"a put":      func(ctx context.Context) error { return t.putGRPC(ctx, app, key) },
		"a JSON put": func(ctx context.Context) error { return t.putJSON(ctx, app, key) },
		"a JSON read": func(ctx context.Context) error {
			_, err := t.fetch(ctx, "/v3/kv/range", "", map[string]any{"key": []byte(key)})
			return err
		},
		"a transaction": func(ctx context.Context) error {
			_, err := t.lone.Txn(ctx).Then(clientv3.OpGet(key)).Commit()
			return err
		},
	}
	ctx, cancel := context.WithTimeout(t.sound, stall+timeout)
	defer cancel()
	var running sync.WaitGroup
	failed, began := t.load.failed.Load(), time.Now()
	repair := t.fault(t.cluster)
	for age := time.Duration(0); age < stall; age = time.Since(began) {
		for name, call := range calls {
			running.Go(func() {
				if err := call(ctx); err != nil {
					t.fail(fmt.Errorf("%s from second %.1f of the stall: %w", name, age.Seconds(), err))
				}
			})
		}
		time.Sleep(min(stall/10, stall-age))
	}
	repair()
	running.Wait()
	t.await("the clients continue", t.load.succeeds())
	failed = t.load.failed.Load() - failed
	return expect(failed == 0, "%d puts of the client of all members have failed", failed)
}

// judgeLateWrite checks that a put which waits in a cut link does not undo a later, forwarded one.
func (t *trial) judgeLateWrite() error {
	key := prefix + "late"
	put := func(value string, limit time.Duration) func(context.Context) error {
		return func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			_, err := t.lone.Put(ctx, key, value)
			return err
		}
	}
	repair := t.fault(t.cluster)
	t.await("a repetition is forwarded", put("earlier", stall/10))
	t.await("the next put succeeds", put("later", timeout))
	repair()
	t.await("the member writes by itself", t.shows(""), t.probes(true), t.puts(app, prefix, ""))
	found, err := t.lone.Get(t.sound, key)
	if err != nil {
		return err
	}
	return expect(len(found.Kvs) == 1 && string(found.Kvs[0].Value) == "later", "the key has become %v", found.Kvs)
}

// letsPutWait checks that a member without a substitute does not answer during a stall.
func (t *trial) letsPutWait(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stall)
	defer cancel()
	err := t.putJSON(ctx, app, prefix)
	return expect(errors.Is(err, context.DeadlineExceeded), "the put has ended with %v", err)
}

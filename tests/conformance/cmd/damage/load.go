package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"go.uber.org/zap"

	"stanchion.invalid/conformance/internal/members"
)

const (
	// Size of the values that never change, in bytes, and their number in one request.
	fixedSize, fixedBatch = 8 << 10, 64
	// Number of counters. Each has one client.
	counters = 6
	// Time limit of a request.
	patience = 5 * time.Second
)

var errDiverged = errors.New("the members have different hashes")

// load is the clients of one cluster. Every value follows from its key and a number, so each answer can be checked.
type load struct {
	all     []*members.Member
	clients []*clientv3.Client
	fixed   int
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	wrong   atomic.Pointer[error]
}

func valueOf(key string, n, size int) string {
	sum := fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, key, n)))
	return strconv.Itoa(n) + " " + strings.Repeat(sum, size/len(sum))
}

func fixedKey(n int) string { return fmt.Sprintf("fixed/%08d", n) }

func counterValue(key string, n int) string { return valueOf(key, n, 256) }

// startLoad writes the values that never change, and starts the clients.
func startLoad(c *members.Cluster, mib int) (*load, error) {
	l := &load{all: c.Members(), fixed: mib << 20 / fixedSize}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	again := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second}, MinConnectTimeout: patience}
	for _, m := range l.all {
		options := []grpc.DialOption{grpc.WithConnectParams(again)}
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.Client}, Logger: zap.NewNop(), DialOptions: options})
		if err != nil {
			return l, err
		}
		l.clients = append(l.clients, client)
	}
	for first := 0; first < l.fixed; first += fixedBatch {
		var puts []clientv3.Op
		for n := first; n < first+fixedBatch; n++ {
			puts = append(puts, clientv3.OpPut(fixedKey(n), valueOf(fixedKey(n), 0, fixedSize)))
		}
		err := members.Retry(time.Minute, func() error {
			ctx, cancel := context.WithTimeout(l.ctx, patience)
			defer cancel()
			_, err := l.clients[0].Txn(ctx).Then(puts...).Commit()
			return err
		})
		if err != nil {
			return l, err
		}
	}
	for n := range counters {
		l.repeat(*pause, l.counter(fmt.Sprint("counter/", n), l.clients[n%3]))
	}
	for _, client := range l.clients {
		l.repeat(*pause*10, func(ctx context.Context) { _ = l.readFixed(ctx, client, rand.IntN(l.fixed-3), 4) })
		l.repeat(*pause, func(ctx context.Context) { l.watch(ctx, client) })
	}
	l.repeat(3*time.Second, func(ctx context.Context) {
		if got, err := l.clients[0].Get(ctx, "any"); err == nil && got.Header.Revision > 1000 {
			_, _ = l.clients[0].Compact(ctx, got.Header.Revision-1000)
		}
	})
	return l, nil
}

func (l *load) repeat(pause time.Duration, step func(context.Context)) {
	l.running.Go(func() {
		for {
			select {
			case <-l.ctx.Done():
				return
			case <-time.After(pause):
			}
			ctx, cancel := context.WithTimeout(l.ctx, patience)
			step(ctx)
			cancel()
		}
	})
}

func (l *load) stop() {
	l.cancel()
	l.running.Wait()
	for _, client := range l.clients {
		client.Close()
	}
}

func (l *load) note(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	l.wrong.CompareAndSwap(nil, &err)
}

// firstWrong returns the first wrong answer.
func (l *load) firstWrong() error {
	if err := l.wrong.Load(); err != nil {
		return *err
	}
	return nil
}

// counter returns a step that raises a counter if it has the known value.
func (l *load) counter(key string, client *clientv3.Client) func(context.Context) {
	known, mayBeRaised := 0, false
	return func(ctx context.Context) {
		is := clientv3.Compare(clientv3.Value(key), "=", counterValue(key, known))
		if known == 0 {
			is = clientv3.Compare(clientv3.Version(key), "=", 0)
		}
		next := counterValue(key, known+1)
		got, err := client.Txn(ctx).If(is).Then(clientv3.OpPut(key, next)).Else(clientv3.OpGet(key)).Commit()
		if err != nil {
			mayBeRaised = true
			return
		}
		if !got.Succeeded {
			if kvs := got.Responses[0].GetResponseRange().Kvs; !mayBeRaised || len(kvs) != 1 || string(kvs[0].Value) != next {
				l.note("%s is not %d: %v", key, known, kvs)
			}
		}
		known, mayBeRaised = known+1, false
	}
}

// watch checks the events since a recent revision: each revision raises one counter by one.
func (l *load) watch(ctx context.Context, client *clientv3.Client) {
	got, err := client.Get(ctx, "any")
	if err != nil {
		return
	}
	last := int64(0)
	for response := range client.Watch(ctx, "counter/", clientv3.WithPrefix(), clientv3.WithRev(max(got.Header.Revision-500, 1))) {
		for _, event := range response.Events {
			kv := event.Kv
			if last != 0 && kv.ModRevision != last+1 || string(kv.Value) != counterValue(string(kv.Key), int(kv.Version)) {
				l.note("after revision %d, a watcher gets %v", last, kv)
			}
			last = kv.ModRevision
		}
	}
}

// readFixed checks some of the values that never change. The error is that of the request.
func (l *load) readFixed(ctx context.Context, client *clientv3.Client, first, count int) error {
	got, err := client.Get(ctx, fixedKey(first), clientv3.WithRange(fixedKey(first+count)))
	if err != nil {
		return err
	}
	if len(got.Kvs) != count {
		l.note("%d keys from %s instead of %d", len(got.Kvs), fixedKey(first), count)
	}
	for i, kv := range got.Kvs {
		if key := fixedKey(first + i); string(kv.Key) != key || string(kv.Value) != valueOf(key, 0, fixedSize) {
			l.note("%s has another key or value", key)
		}
	}
	return nil
}

// readAll checks all values that never change at one member.
func (l *load) readAll(m *members.Member) error {
	for place, client := range l.clients {
		for first := 0; l.all[place] == m && first < l.fixed; first += fixedBatch {
			ctx, cancel := context.WithTimeout(l.ctx, patience)
			err := l.readFixed(ctx, client, first, fixedBatch)
			cancel()
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// sameHashes compares the members at one revision.
func (l *load) sameHashes() error {
	ctx, cancel := context.WithTimeout(l.ctx, 4*patience)
	defer cancel()
	hashes, errs := make([]*clientv3.HashKVResponse, 3), make([]error, 3)
	got, err := l.clients[0].Get(ctx, "any")
	if err != nil {
		return err
	}
	var asking sync.WaitGroup
	for place, client := range l.clients {
		asking.Go(func() {
			if _, errs[place] = client.Get(ctx, "any"); errs[place] == nil {
				hashes[place], errs[place] = client.HashKV(ctx, l.all[place].Client, got.Header.Revision)
			}
		})
	}
	asking.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, hash := range hashes {
		if hash.CompactRevision != hashes[0].CompactRevision {
			return errors.New("a compaction came in between")
		} else if hash.Hash != hashes[0].Hash {
			return errDiverged
		}
	}
	return nil
}

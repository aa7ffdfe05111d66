// The workloads of src/mvcc.rs, src/lease.rs and src/snap.rs with etcd's packages.

package main

import (
	"context"
	"log"
	"math"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

const (
	storeGets = 100_000
	pages     = 100
	pageRows  = 1_000
	saves     = 20
)

// openStore opens a store that commits once per batch of changes, and compacts without pauses.
func openStore(dir string) (mvcc.KV, backend.Backend) {
	config := backend.DefaultBackendConfig(zap.NewNop())
	config.Path, config.BackendFreelistType = filepath.Join(dir, "db"), bolt.FreelistMapType
	config.BatchInterval, config.BatchLimit = time.Hour, batch
	file := backend.New(config)
	compaction := mvcc.StoreConfig{CompactionBatchLimit: batch, CompactionSleepInterval: time.Nanosecond}
	return mvcc.NewStore(zap.NewNop(), file, &lease.FakeLessor{}, compaction), file
}

func store(dir string, count uint64) []float64 {
	kv, file := openStore(dir)
	trace := traceutil.TODO()
	keys := make([][]byte, count)
	for i := range count {
		keys[i] = path(i)
	}
	put := float64(2*count) / millis(func() {
		for i := range 2 * count {
			txn := kv.Write(trace)
			txn.Put(keys[i%count], value(i), lease.NoLease)
			txn.End()
		}
		kv.Commit()
	})

	read := func(key, end []byte, limit int) {
		txn := kv.Read(mvcc.SharedBufReadTxMode, trace)
		result, err := txn.Range(context.Background(), key, end, mvcc.RangeOptions{Limit: int64(limit)})
		check(err)
		txn.End()
		bytes := 0
		for _, row := range result.KVs {
			bytes += seen(row.Value)
		}
		if bytes != limit*valueLen {
			log.Fatal("rows are missing")
		}
	}
	getAll := func() {
		for n := range uint64(storeGets) {
			read(keys[mix(n)%count], nil, 1)
		}
	}
	getAll()
	get := nanosEach(storeGets, getAll)
	page := nanosEach(pages*1000, func() {
		for n := range uint64(pages) {
			read(pageStart(n), []byte{}, pageRows)
		}
	})

	check(kv.Close())
	check(file.Close())
	opening := millis(func() { kv, _ = openStore(dir) })
	compaction := millis(func() {
		done, err := kv.Compact(trace, kv.Rev())
		check(err)
		<-done
		kv.Commit()
	})
	return []float64{put, get, page, opening, compaction}
}

// noFile is a backend that stores nothing, because the other lessors store nothing either.
type noFile struct{ backend.Backend }

func (noFile) BatchTx() backend.BatchTx { return noWrites{} }
func (noFile) ForceCommit()             {}

type noWrites struct{ backend.BatchTx }

func (noWrites) LockInsideApply()                                            {}
func (noWrites) LockOutsideApply()                                           {}
func (noWrites) Unlock()                                                     {}
func (noWrites) UnsafeCreateBucket(backend.Bucket)                           {}
func (noWrites) UnsafeForEach(backend.Bucket, func(k, v []byte) error) error { return nil }
func (noWrites) UnsafePut(backend.Bucket, []byte, []byte)                    {}
func (noWrites) UnsafeDelete(backend.Bucket, []byte)                         {}
func (noWrites) DeleteRange(key, end []byte) (n, rev int64)                  { return 0, 0 }
func (noWrites) End()                                                        {}

func leases(_ string, count uint64) []float64 {
	lessor := lease.NewLessor(zap.NewNop(), noFile{}, nil, lease.LessorConfig{MinLeaseTTL: 2})
	lessor.SetRangeDeleter(func() lease.TxnDelete { return noWrites{} })
	lessor.Promote(0)
	each := func(seed uint64, operation func(id lease.LeaseID) error) float64 {
		order := shuffled(count, seed)
		return nanosEach(count, func() {
			for _, n := range order {
				check(operation(lease.LeaseID(mix(n) >> 1)))
			}
		})
	}
	grant := each(0, func(id lease.LeaseID) error { _, err := lessor.Grant(id, 60); return err })
	renew := each(0, func(id lease.LeaseID) error { _, err := lessor.Renew(id); return err })
	// This lessor lets only 1,000 leases expire per second.
	return []float64{grant, renew, each(1, lessor.Revoke), math.NaN()}
}

func snapshots(dir string, large uint64) []float64 {
	snapshotter := snap.New(zap.NewNop(), dir)
	save := func(index uint64, data []byte) {
		term := uint64(1)
		check(snapshotter.SaveSnap(&raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term}}))
		// The package does not sync the directory, which makes the name durable.
		directory, err := os.Open(dir)
		check(err)
		check(directory.Sync())
		check(directory.Close())
	}
	data := make([]byte, large)
	for i := range data {
		data[i] = byte(i)
	}
	small := millis(func() {
		for index := range uint64(saves) {
			save(index+1, data[:1024])
		}
	})
	return []float64{small / saves, millis(func() { save(saves+1, data) }), millis(func() {
		snapshot, err := snapshotter.Load()
		check(err)
		if len(snapshot.Data) != len(data) {
			log.Fatal("another snapshot was loaded")
		}
	})}
}

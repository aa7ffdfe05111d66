// The workloads of src/bolt with bbolt.

package main

import (
	"bytes"
	"encoding/binary"
	"log"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

const (
	batch    = 10_000
	gets     = 200_000
	scans    = 500
	scanRows = 1_000
)

var bucketName = []byte("key")

type load struct {
	db   *bolt.DB
	rows uint64
	key  func(uint64) []byte
}

// noFreelistSync makes commits faster. Opening then needs a scan, so each workload runs with and without it.
var noFreelistSync bool

func open(dir string) *bolt.DB {
	options := bolt.Options{FreelistType: bolt.FreelistMapType, InitialMmapSize: 8 << 30, NoStatistics: true, NoFreelistSync: noFreelistSync}
	db, err := bolt.Open(filepath.Join(dir, "db"), 0o600, &options)
	check(err)
	return db
}

func boltCounters(dir string, rows uint64) []float64 {
	l := load{open(dir), rows, func(i uint64) []byte {
		key := make([]byte, 17)
		binary.BigEndian.PutUint64(key, i)
		key[8] = '_'
		return key
	}}
	put, get, scan := l.put(batch, 0.9), l.get(), l.scan()
	var file unix.Stat_t
	check(unix.Stat(l.db.Path(), &file))
	del := l.delete()
	check(l.db.Close())
	return []float64{put, del, get, scan, millis(func() { open(dir) }), float64(file.Blocks*512) / (1 << 20)}
}

func boltHashes(dir string, rows uint64) []float64 {
	l := load{open(dir), rows, func(i uint64) []byte {
		key := make([]byte, 0, 32)
		for part := range uint64(4) {
			key = binary.BigEndian.AppendUint64(key, mix(4*i+part))
		}
		return key
	}}
	return []float64{l.put(batch, 0.5), l.get()}
}

func boltPaths(dir string, rows uint64) []float64 {
	l := load{open(dir), rows, path}
	l.put(rows/2, 0.5)
	return []float64{l.get()}
}

func (l load) put(batch uint64, fillPercent float64) float64 {
	type row struct {
		key    []byte
		number uint64
	}
	return float64(l.rows) / millis(func() {
		for first := uint64(0); first < l.rows; first += batch {
			rows := make([]row, 0, batch)
			for i := first; i < min(l.rows, first+batch); i++ {
				rows = append(rows, row{l.key(i), i})
			}
			slices.SortFunc(rows, func(a, b row) int { return bytes.Compare(a.key, b.key) })
			check(l.db.Update(func(tx *bolt.Tx) error {
				bucket, err := tx.CreateBucketIfNotExists(bucketName)
				check(err)
				bucket.FillPercent = fillPercent
				for _, row := range rows {
					check(bucket.Put(row.key, value(row.number)))
				}
				return nil
			}))
		}
	})
}

// read runs work twice, and returns the CPU time of one of its count operations in the second pass.
func (l load) read(count uint64, expectedBytes int, work func(*bolt.Bucket) int) float64 {
	pass := func() {
		check(l.db.View(func(tx *bolt.Tx) error {
			if work(tx.Bucket(bucketName)) != expectedBytes {
				log.Fatal("rows are missing")
			}
			return nil
		}))
	}
	pass()
	return nanosEach(count, pass)
}

// keys returns count random keys of the first rows.
func (l load) keys(count, rows uint64) (keys [][]byte) {
	for n := range count {
		keys = append(keys, l.key(mix(n)%rows))
	}
	return keys
}

func (l load) get() float64 {
	keys := l.keys(gets, l.rows)
	return l.read(gets, gets*valueLen, func(bucket *bolt.Bucket) (bytes int) {
		for _, key := range keys {
			bytes += seen(bucket.Get(key))
		}
		return bytes
	})
}

func (l load) scan() float64 {
	from := l.keys(scans, l.rows-scanRows)
	return l.read(scans*1000, scans*scanRows*(len(from[0])+valueLen), func(bucket *bolt.Bucket) (bytes int) {
		cursor := bucket.Cursor()
		for _, from := range from {
			key, value := cursor.Seek(from)
			for range scanRows {
				bytes += len(key) + seen(value)
				key, value = cursor.Next()
			}
		}
		return bytes
	})
}

func (l load) delete() float64 {
	dead := l.rows / 5
	return float64(dead) / millis(func() {
		for first := uint64(0); first < dead; first += batch {
			check(l.db.Update(func(tx *bolt.Tx) error {
				bucket := tx.Bucket(bucketName)
				for i := first; i < min(dead, first+batch); i++ {
					check(bucket.Delete(l.key(i)))
				}
				return nil
			}))
		}
	})
}

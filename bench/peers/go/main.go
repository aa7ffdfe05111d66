// Runs the workloads of the Rust program in the parent folder with bbolt and etcd's packages. That program starts this one.
//
//	go WORKLOAD DIRECTORY SIZE     prints the figures of the workload's rows, in their order and units
//
// The suffix -no-freelist-sync of a workload sets that option of bbolt.
package main

import (
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"sort"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const valueLen = 300

var workloads = map[string]func(dir string, size uint64) []float64{
	"counters": boltCounters, "hashes": boltHashes, "paths": boltPaths, "mvcc": store, "lease": leases, "snap": snapshots,
}

func main() {
	log.SetFlags(0)
	var workload string
	if len(os.Args) == 4 {
		workload, noFreelistSync = strings.CutSuffix(os.Args[1], "-no-freelist-sync")
	}
	if workloads[workload] == nil {
		log.Fatal("usage: go counters|hashes|paths|mvcc|lease|snap[-no-freelist-sync] DIRECTORY SIZE")
	}
	size, err := strconv.ParseUint(os.Args[3], 10, 64)
	check(err)
	// Go's guide advises to trade memory for fewer collections.
	debug.SetGCPercent(400)
	runtime.LockOSThread()
	for _, figure := range workloads[workload](os.Args[2], size) {
		fmt.Println(figure)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// nanosEach runs work, which does count operations in memory, and returns the CPU time of one in nanoseconds.
// The threads of the garbage collector do not count.
func nanosEach(count uint64, work func()) float64 {
	var start, end unix.Timespec
	check(unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &start))
	work()
	check(unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &end))
	return float64(end.Nano()-start.Nano()) / float64(count)
}

// millis runs work and returns its duration in milliseconds.
func millis(work func()) float64 {
	start := time.Now()
	work()
	return time.Since(start).Seconds() * 1000
}

// sink prevents the compiler from removing the reads in seen.
var sink byte

// seen reads both ends of a value and returns its length.
func seen(value []byte) int {
	if len(value) > 0 {
		sink ^= value[0] ^ value[len(value)-1]
	}
	return len(value)
}

// The remaining functions equal those of src/keys.rs.

func value(i uint64) []byte {
	value := make([]byte, valueLen)
	for j := range value {
		value[j] = byte(i)
	}
	binary.BigEndian.PutUint64(value, mix(i))
	return value
}

func path(i uint64) []byte {
	kinds := [...]string{"configmaps", "events", "pods", "secrets"}
	n := mix(i)
	return fmt.Appendf(nil, "/registry/%s/team-%03d/app-%016x", kinds[n%4], n/4%200, n)
}

func pageStart(n uint64) []byte {
	return fmt.Appendf(nil, "/registry/events/team-%03d/", mix(n)%200)
}

func shuffled(count, seed uint64) []uint64 {
	numbers := make([]uint64, count)
	for i := range numbers {
		numbers[i] = uint64(i)
	}
	sort.Slice(numbers, func(a, b int) bool { return mix(numbers[a]^seed<<32) < mix(numbers[b]^seed<<32) })
	return numbers
}

// mix is the finalizer of SplitMix64.
func mix(i uint64) uint64 {
	z := (i + 1) * 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

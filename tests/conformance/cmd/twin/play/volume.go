package play

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/spoil"
)

const (
	volumeSize = 2 << 30
	slowSync   = 300 * time.Millisecond
	// database is the path of the database on a volume.
	database = "member/snap/db"
)

// volume is the disk of a member. The judge reaches it at `root`, and the member at `mountPoint`.
type volume struct {
	root, mountPoint string

	// delay is the usual time of a sync.
	delay                        atomic.Int64
	isSlow, hangs, databaseHangs atomic.Bool
	// hungSince is nil unless a sync of the log or the database hangs.
	hungSince atomic.Pointer[time.Time]

	mu     sync.Mutex
	isFull bool
}

func newVolume(root, mountPoint string) *volume {
	v := &volume{root: root, mountPoint: mountPoint}
	mountMemory(root)
	must("a mount point", os.MkdirAll(mountPoint, 0o700))
	v.mount()
	return v
}

func (v *volume) mount()   { must("mount", unix.Mount(v.root, v.mountPoint, "", unix.MS_BIND, "")) }
func (v *volume) unmount() { must("unmount", unix.Unmount(v.mountPoint, unix.MNT_DETACH)) }

// sync waits as long as the sync of a file takes. Files elsewhere, such as the archive, have no delay.
func (v *volume) sync(path string) {
	if !strings.HasPrefix(path+"/", v.mountPoint+"/") {
		return
	}
	began, isDatabase := time.Now(), strings.HasSuffix(path, database)
	for v.hangs.Load() || v.databaseHangs.Load() && isDatabase {
		if isDatabase || strings.HasSuffix(path, ".wal") {
			v.hungSince.CompareAndSwap(nil, &began)
		}
		time.Sleep(20 * time.Millisecond)
	}
	v.hungSince.CompareAndSwap(&began, nil)
	if v.isSlow.Load() {
		time.Sleep(slowSync)
	}
	time.Sleep(time.Duration(v.delay.Load()))
}

// setFull takes all free space away, or returns it.
func (v *volume) setFull(isFull bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.isFull = isFull
	v.resize(isFull)
}

func (v *volume) full() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.isFull
}

func (v *volume) resize(toUsed bool) {
	for {
		var fs unix.Statfs_t
		must("statfs", unix.Statfs(v.root, &fs))
		size := int64(volumeSize)
		if toUsed {
			// The size 0 would remove the limit.
			size = max(1, int64(fs.Blocks-fs.Bfree)*fs.Bsize)
		}
		// The kernel refuses the size if the member has written more in the meantime.
		if err := unix.Mount("", v.root, "", unix.MS_REMOUNT, fmt.Sprint("size=", size)); !errors.Is(err, unix.EINVAL) {
			must("remount", err)
			return
		}
	}
}

// replace deletes all files. It then copies those of another directory, unless its name is empty.
func (v *volume) replace(from string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.resize(false)
	v.remove("*")
	if from != "" {
		copyFiles(from, v.root)
	}
	v.resize(v.isFull)
}

func copyFiles(from, to string) {
	_, err := harness.Output(nil, "cp", "--archive", "--sparse=always", from+"/.", to)
	must("the copy of a volume", err)
}

// files returns the paths that match a pattern.
func (v *volume) files(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(v.root, pattern))
	must(pattern, err)
	return paths
}

// remove deletes the files that match a pattern. It returns whether there were any.
func (v *volume) remove(pattern string) bool {
	paths := v.files(pattern)
	for _, path := range paths {
		must("a deletion", os.RemoveAll(path))
	}
	return len(paths) > 0
}

// rot flips a bit in each copy of a text in the database. It returns whether there was one.
func (v *volume) rot(text string) bool {
	file, err := os.OpenFile(filepath.Join(v.root, database), os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	var content bytes.Buffer
	_, err = content.ReadFrom(file)
	must("the database", err)
	found := false
	for offset, data := 0, content.Bytes(); ; {
		next := bytes.Index(data[offset:], []byte(text))
		if next < 0 {
			return found
		}
		offset += next + len(text)
		// The member may have reused the page of an old copy in the meantime.
		present := make([]byte, len(text))
		if _, err = file.ReadAt(present, int64(offset-len(text))); err == nil && string(present) == text {
			_, err = file.WriteAt([]byte{data[offset-1] ^ 1}, int64(offset-1))
			must("the database", err)
			found = true
		}
	}
}

// spoil damages any file. It returns false if the volume has no data.
func (v *volume) spoil(rng *rand.Rand) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.isFull || len(v.files(database)) == 0 {
		return false
	}
	_, err := spoil.Directory(v.root, rng)
	must("damage", err)
	return true
}

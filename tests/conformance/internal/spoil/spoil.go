// Package spoil damages the files of a member, as a bad disk does.
package spoil

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

const pageSize = 4096

// Directory damages one file of a data directory, and describes that.
func Directory(dir string, rng *rand.Rand) (string, error) {
	db := "member/snap/db"
	patterns := []string{db, db, db, db, db, db, "member/wal/*.wal", "member/wal/*.wal", "member/snap/*.snap", "member/index-checkpoint"}
	for {
		paths, _ := filepath.Glob(filepath.Join(dir, patterns[rng.IntN(len(patterns))]))
		if len(paths) == 0 {
			continue
		}
		path := paths[rng.IntN(len(paths))]
		file, err := os.OpenFile(path, os.O_RDWR, 0)
		if os.IsNotExist(err) {
			continue
		} else if err != nil {
			return "", err
		}
		kind, err := spoilFile(file, filepath.Base(path) == "db", rng)
		file.Close()
		if kind != "" || err != nil {
			return fmt.Sprintf("%s in %s", kind, filepath.Base(path)), err
		}
	}
}

// page is a part of a file.
type page struct {
	offset int64
	data   []byte
}

func readPage(file *os.File, offset int64) page {
	data := make([]byte, pageSize)
	n, _ := file.ReadAt(data, offset)
	return page{offset, data[:n]}
}

// usedPages returns random pages that contain more than zeros.
func usedPages(file *os.File, rng *rand.Rand) (used []page) {
	info, err := file.Stat()
	for try := 0; err == nil && info.Size() > 0 && try < 5000 && len(used) < 200; try++ {
		if p := readPage(file, rng.Int64N(info.Size())/pageSize*pageSize); bytes.Count(p.data, []byte{0}) < len(p.data) {
			used = append(used, p)
		}
	}
	return used
}

// spoilFile returns the kind of damage, which is empty if the file is unchanged.
func spoilFile(file *os.File, isDatabase bool, rng *rand.Rand) (string, error) {
	used := usedPages(file, rng)
	if len(used) == 0 {
		return "", nil
	}
	write := func(kind string, offset int64, data []byte) (string, error) {
		_, err := file.WriteAt(data, offset)
		return kind, err
	}
	target, other := used[0], used[len(used)-1]
	switch n := rng.IntN(20); {
	case n < 3:
		return write("a zeroed page", target.offset, make([]byte, len(target.data)))
	case n < 6 && other.offset != target.offset:
		return write("a misplaced page", target.offset, other.data[:min(len(other.data), len(target.data))])
	case n < 10:
		time.Sleep(300 * time.Millisecond)
		for _, old := range used {
			if !bytes.Equal(readPage(file, old.offset).data, old.data) {
				return write("a lost write", old.offset, old.data)
			}
		}
		return "", nil
	case n == 10 && isDatabase:
		// Reads of the rest raise SIGBUS, as after an error of the disk.
		return "a lost end", file.Truncate(target.offset)
	default:
		at := rng.IntN(len(bytes.TrimRight(target.data, "\x00")))
		return write("a flipped bit", target.offset+int64(at), []byte{target.data[at] ^ 1<<rng.IntN(8)})
	}
}

// Tests `bolt`: bbolt and Stanchion's crate apply the same random operations. Each side opens, checks and continues the
// other's file. Both sides also check databases of real etcd releases.
//
// Stanchion's side is the program `bolt-ops`. It reads commands from its standard input and answers each with one line: `ok`,
// `ok <text>` or `err <kind>`. Names, keys and values are in hex. A path consists of bucket names joined by `/`; `-` is
// the root.
//
//	open FILE              opens or creates a file
//	begin                  begins a write transaction
//	commit | rollback      ends it
//	bucket PATH            creates the last bucket of the path
//	drop PATH              deletes a bucket with its contents
//	sequence PATH          next sequence number: ok <number>
//	put PATH KEY VALUE     puts a value
//	fill PATH KEY LEN BYTE puts a value of LEN equal bytes
//	get PATH KEY           ok [VALUE]
//	delete PATH KEY        deletes a key, which may be missing
//	check                  ok, or err findings
//	dump                   ok <pairs> <FNV-1a 64 of the contents>
//	shrink                 ok <pages moved or saved>
//	close                  closes the file
//
// Kinds of errors: bucket-exists, bucket-not-found, bucket-name-required, key-required, key-too-large, incompatible-value.
// Stanchion's file is shrunk before it is closed. `check` and `dump` use their own read transactions.
//
// The checksum of a dump covers all buckets in key order, depth first. A bucket adds 'B', its depth and name length (4 bytes
// each), its name and its sequence number (8 bytes). A pair adds 'K', its depth, key length, key, value length and value.
// Numbers are little-endian. The root itself is not included; its buckets have depth 0, and their pairs depth 1.
package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"stanchion.invalid/conformance/internal/harness"
)

const (
	seeds  = 1000
	rounds = 4
)

// pageSizes are those of x86-64, of macOS on arm64, and of some servers with arm64. bbolt uses them for new files.
var pageSizes = []int{4 << 10, 16 << 10, 64 << 10}

// shrunken counts the pages that online shrinking has moved or saved.
var shrunken int

// side is an engine that executes commands.
type side interface {
	do(command string) (string, error)
}

func main() {
	harness.Run("bolt", func(j *harness.Judge) error {
		ours, err := startOurs()
		if err != nil {
			return err
		}
		defer ours.end()
		failed, count := 0, harness.Share(seeds)
		for i := range uint64(count) {
			seed := (harness.Seed() + i) % seeds
			if err := exchange(j, ours, seed); err != nil {
				failed++
				j.Check(err, "seed %d", seed)
				if failed == 10 {
					return fmt.Errorf("ten seeds failed; the rest was not run")
				}
				if err := ours.restart(); err != nil {
					return err
				}
			}
		}
		j.Check(nil, "%d of %d seeds: same answers, same contents, both checks clean on both files after each of %d rounds",
			count-failed, count, rounds)
		var idle error
		if shrunken < count {
			idle = fmt.Errorf("only %d pages", shrunken)
		}
		j.Check(idle, "online shrinking moved or saved %d pages of these files", shrunken)
		return realFiles(j, ours)
	})
}

// exchange applies the same operations to two files. In each round, each engine writes one file, and then
// continues the other's.
func exchange(j *harness.Judge, ours *oursSide, seed uint64) error {
	rng := rand.New(rand.NewPCG(seed, 0xb01d))
	files := [2]string{j.Temp(fmt.Sprintf("%d-a.db", seed)), j.Temp(fmt.Sprintf("%d-b.db", seed))}
	g := newGenerator(rng)
	for round := range rounds {
		script := g.transactions(1 + rng.IntN(4))
		theirs := &bboltSide{pageSize: pageSizes[seed%uint64(len(pageSizes))]}
		mine, others := files[round%2], files[1-round%2]
		if err := runBoth(ours, mine, theirs, others, script); err != nil {
			return fmt.Errorf("round %d: %w", round, err)
		}
		for _, file := range files {
			if err := agree(ours, file); err != nil {
				return fmt.Errorf("round %d, %s: %w", round, filepath.Base(file), err)
			}
		}
		if err := sameDump(files[0], files[1]); err != nil {
			return fmt.Errorf("round %d: %w", round, err)
		}
	}
	return removeAll(files[:])
}

func runBoth(ours side, ourFile string, theirs side, theirFile string, script []string) error {
	if err := open(ours, ourFile); err != nil {
		return err
	}
	if err := open(theirs, theirFile); err != nil {
		return err
	}
	for i, command := range script {
		want, err := theirs.do(command)
		if err != nil {
			return fmt.Errorf("bbolt, command %d %.80q: %w", i, command, err)
		}
		have, err := ours.do(command)
		if err != nil {
			return fmt.Errorf("ours, command %d %.80q: %w", i, command, err)
		}
		if have != want {
			return fmt.Errorf("command %d %.80q: %.120q, expected %.120q", i, command, have, want)
		}
	}
	answer, err := ours.do("shrink")
	if err != nil {
		return err
	}
	var pages int
	if _, err := fmt.Sscanf(answer, "ok %d", &pages); err != nil {
		return fmt.Errorf("shrink: %q %w", answer, err)
	}
	shrunken += pages
	for _, s := range []side{ours, theirs} {
		if answer, err := s.do("close"); err != nil || answer != "ok" {
			return fmt.Errorf("close: %q %w", answer, err)
		}
	}
	return nil
}

// agree checks and dumps a file with both engines.
func agree(ours side, file string) error {
	var dumps [2]string
	for i, s := range []side{&bboltSide{}, ours} {
		if err := open(s, file); err != nil {
			return err
		}
		if answer, err := s.do("check"); err != nil || answer != "ok" {
			return fmt.Errorf("check by %T: %q %w", s, answer, err)
		}
		dump, err := s.do("dump")
		if err != nil {
			return fmt.Errorf("dump by %T: %w", s, err)
		}
		dumps[i] = dump
		if _, err := s.do("close"); err != nil {
			return err
		}
	}
	if dumps[0] != dumps[1] {
		return fmt.Errorf("our dump is %q, bbolt's %q", dumps[1], dumps[0])
	}
	return nil
}

func sameDump(a, b string) error {
	var dumps [2]string
	for i, file := range []string{a, b} {
		s := &bboltSide{}
		if err := open(s, file); err != nil {
			return err
		}
		dumps[i], _ = s.do("dump")
		if _, err := s.do("close"); err != nil {
			return err
		}
	}
	if dumps[0] != dumps[1] {
		return fmt.Errorf("the files differ: %q and %q", dumps[0], dumps[1])
	}
	return nil
}

func open(s side, file string) error {
	answer, err := s.do("open " + file)
	if err != nil || answer != "ok" {
		return fmt.Errorf("open %s by %T: %q %w", filepath.Base(file), s, answer, err)
	}
	return nil
}

func removeAll(files []string) error {
	for _, file := range files {
		if err := os.Remove(file); err != nil {
			return err
		}
	}
	return nil
}

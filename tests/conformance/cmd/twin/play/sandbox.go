package play

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// Etcd is the release of the other twin.
const Etcd = "3.7"

// orderVariable marks the process of a play, and has its order.
const orderVariable = "TWIN_PLAY"

// longestPlay exceeds the sum of all time limits within a play.
const longestPlay = 15 * time.Minute

const recordFile = "record.json"

type order struct {
	Day          day.Day
	Release, Dir string
}

// Run plays a day in a child process with its own network and mounts. `dir` receives the members' logs and record.json.
// If the play fails, the record has only the panics and the exits.
func Run(d day.Day, release, dir string) (r record.Record, err error) {
	text, err := json.Marshal(order{d, release, dir})
	if err = errors.Join(err, os.MkdirAll(dir, 0o755)); err != nil {
		return r, err
	}
	if release != Etcd {
		defer func() { r.Breaches = append(r.Breaches, panicsIn(dir, d)...) }()
	}
	var complaint bytes.Buffer
	child := exec.Command("/proc/self/exe")
	child.Env, child.Stderr = []string{orderVariable + "=" + string(text)}, &complaint
	// Members would take variables that begin with ETCD for flags.
	for _, name := range []string{"PATH", "CONFORMANCE_ROOT", "CONFORMANCE_BINARY", "CARGO_TARGET_DIR"} {
		child.Env = append(child.Env, name+"="+os.Getenv(name))
	}
	child.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	failure := child.Run()
	if text, err = os.ReadFile(filepath.Join(dir, recordFile)); err == nil {
		err = json.Unmarshal(text, &r)
	}
	if failure != nil {
		return r, fmt.Errorf("%w: %s", failure, bytes.TrimSpace(complaint.Bytes()))
	}
	return r, err
}

// save replaces the record that Run returns. The play may end at any moment.
func save(dir string, r record.Record) {
	text, err := json.MarshalIndent(r, "", " ")
	file := filepath.Join(dir, recordFile)
	must("the record", errors.Join(err, os.WriteFile(file+".new", text, 0o644), os.Rename(file+".new", file)))
}

// Serve plays a day and exits, if Run has started this process. Otherwise it returns at once.
func Serve() {
	text, isChild := os.LookupEnv(orderVariable)
	if !isChild {
		return
	}
	log.SetFlags(0)
	time.AfterFunc(longestPlay, func() { log.Fatalf("the day has not ended after %s", longestPlay) })
	var o order
	must("the order", json.Unmarshal([]byte(text), &o))
	must("the loopback interface", raiseLoopback())
	save(o.Dir, run(o.Day, o.Release, o.Dir))
	os.Exit(0)
}

func raiseLoopback() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}

// mountMemory creates a directory with a file system in memory. Its syncs take no time, so only the day delays them.
func mountMemory(dir string) {
	must("a directory", os.MkdirAll(dir, 0o700))
	must("a file system", unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", volumeSize)))
}

// showMemory makes all processes of the play see a machine with this many bytes.
func showMemory(dir string, size int64) {
	file := filepath.Join(dir, "meminfo")
	must("meminfo", os.WriteFile(file, fmt.Appendf(nil, "MemTotal: %d kB\n", size>>10), 0o644))
	must("meminfo", unix.Mount(file, "/proc/meminfo", "", unix.MS_BIND, ""))
}

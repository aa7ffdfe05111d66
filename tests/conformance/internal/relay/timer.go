package relay

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// timer is a timer of the kernel. Go's own timers round the rest of a sleep up to 1 ms whenever other data arrives, so
// frequent messages would get a longer delay than rare ones.
type timer struct {
	descriptor int
	// file is nil before the first sleep.
	file *os.File
}

func (t *timer) sleep(d time.Duration) (err error) {
	if d <= 0 {
		return nil
	}
	if t.file == nil {
		if t.descriptor, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC); err != nil {
			return err
		}
		t.file = os.NewFile(uintptr(t.descriptor), "timer")
	}
	once := unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}
	if err = unix.TimerfdSettime(t.descriptor, 0, &once, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err = t.file.Read(expirations[:])
	return err
}

func (t *timer) close() {
	if t.file != nil {
		t.file.Close()
	}
}

package play

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/relay"
)

const (
	smallMemory = 256 << 20
	// restartDelay and stopTimeout are the settings of the service manager.
	restartDelay = time.Second
	stopTimeout  = 10 * time.Second
)

// machine is a member with its volume and its service manager, which starts it again after each end.
type machine struct {
	*members.Member
	volume *volume
	// port is the peer port as the other members see it.
	port relay.Port
	// admin is the operator's connection.
	admin *clientv3.Client
	// pid is 0 while no process runs.
	pid atomic.Int64
	// failedStarts counts the processes in a row that have ended soon after their start.
	failedStarts atomic.Int64

	mu sync.Mutex
	// holds is the number of events that prevent a start.
	holds int
	// isOrdered: an event has ended the present process.
	isOrdered bool
	// joins: the member was added to a running cluster.
	joins      bool
	clockAhead time.Duration
}

func (m *machine) isOurs() bool { return m.Release == harness.Ours }

// supervise is the service manager of a machine.
func (p *play) supervise(m *machine) {
	for {
		earlier := len(m.log())
		shut := p.start(m)
		started := time.Now()
		isOutOfMemory := p.awaitExit(m)
		m.pid.Store(0)
		shut()
		m.mu.Lock()
		isOrdered := m.isOrdered
		m.mu.Unlock()
		if isOrdered || time.Since(started) > timeout {
			m.failedStarts.Store(0)
		} else {
			m.failedStarts.Add(1)
		}
		exit := record.Exit{Member: m.Name, Time: p.now(), OutOfMemory: isOutOfMemory, Crashed: m.HasCrashed(), Log: causeOfExit(m.log()[earlier:])}
		if p.noteExit(exit, isOrdered); !isOrdered {
			time.Sleep(restartDelay)
		}
	}
}

// noteExit records an end that no event has ordered. An order to stop is no order to crash.
func (p *play) noteExit(exit record.Exit, isOrdered bool) {
	if !isOrdered || exit.Crashed {
		p.note(func(r *record.Record) {
			r.Exits = append(r.Exits, exit)
			// A member that ends can make the play fail. Its exit is judged in any case, next to the events that explain it.
			save(p.dir, record.Record{Faults: r.Faults, Exits: r.Exits, Treatments: r.Treatments})
		})
	}
}

// start waits until no event holds the machine, starts the process and opens its peer port.
func (p *play) start(m *machine) (shut func()) {
	for m.mu.Lock(); m.holds > 0; m.mu.Lock() {
		m.mu.Unlock()
		time.Sleep(20 * time.Millisecond)
	}
	defer m.mu.Unlock()
	state := "new"
	if m.joins {
		state = "existing"
	}
	list := p.list
	if m == p.standby {
		list = m.Name + "=" + m.Peer
	}
	must("the start of "+m.Name, m.Start(list, state))
	m.pid.Store(int64(m.PID()))
	m.isOrdered = false
	shut, err := m.port.Open()
	must("the peer port of "+m.Name, err)
	return shut
}

// awaitExit waits for the end of the process. Like the kernel, it kills a process that needs more memory than its machine has.
// A control group cannot do that, because it would count the files of the volume.
func (p *play) awaitExit(m *machine) (isOutOfMemory bool) {
	var samples <-chan time.Time
	if p.day.Has(day.SmallMemory) {
		samples = time.Tick(50 * time.Millisecond)
	}
	for {
		select {
		case <-m.Exited():
			return false
		case <-samples:
			if anonymousMemory(m.PID()) > smallMemory {
				m.Kill()
				return true
			}
		}
	}
}

var (
	anonymousLine = regexp.MustCompile(`RssAnon:\s*(\d+)`)
	panicLines    = regexp.MustCompile(`.*panicked at.*\n?.*`)
	fatalLine     = regexp.MustCompile(`(?m)^stanchion: .*|"msg":"fatal.*|"level":"(fatal|panic)".*`)
	removalLine   = regexp.MustCompile(`"signal":"removed from the cluster"`)
	lastLine      = regexp.MustCompile(`.*$`)
)

// anonymousMemory returns the bytes of a process that the kernel cannot drop, or 0 if it has ended.
func anonymousMemory(pid int) int {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	found := anonymousLine.FindSubmatch(status)
	if found == nil {
		return 0
	}
	kibibytes, _ := strconv.Atoi(string(found[1]))
	return kibibytes << 10
}

// log returns the output of all processes of the member.
func (m *machine) log() string {
	text, err := os.ReadFile(m.Dir + ".log")
	if !os.IsNotExist(err) {
		must("the log of "+m.Name, err)
	}
	return string(text)
}

// causeOfExit returns the line of one process's output that tells why it has ended.
func causeOfExit(log string) string {
	const tail = 32 << 10
	log = strings.TrimSpace(log[max(0, len(log)-tail):])
	return fmt.Sprintf("%.1000s", cmp.Or(panicLines.FindString(log), fatalLine.FindString(log), removalLine.FindString(log), lastLine.FindString(log)))
}

// halt ends the process with a signal, and prevents its start until `release` is called.
func (m *machine) halt(signal syscall.Signal) (release func()) {
	m.mu.Lock()
	m.holds++
	m.isOrdered = true
	m.mu.Unlock()
	m.signal(signal)
	select {
	case <-m.Exited():
	case <-time.After(stopTimeout):
		m.Kill()
	}
	return m.release
}

// freeze stops all threads of the process until `thaw` is called.
func (m *machine) freeze() (thaw func()) {
	m.change(func() { m.holds++ })
	m.signal(syscall.SIGSTOP)
	return func() {
		m.signal(syscall.SIGCONT)
		m.release()
	}
}

func (m *machine) release() { m.change(func() { m.holds-- }) }

func (m *machine) signal(signal syscall.Signal) {
	if m.Runs() {
		// The process may end at any moment.
		_ = m.Signal(signal)
	}
}

// change modifies the machine while its process cannot start.
func (m *machine) change(modify func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	modify()
}

func (m *machine) shiftClock(by time.Duration) {
	m.change(func() {
		m.clockAhead += by
		must("the clock of "+m.Name, m.SetClock(m.clockAhead))
	})
}

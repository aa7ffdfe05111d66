package play

import (
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// downtime is the time for which a machine is off while its volume is exchanged.
const downtime = 2 * time.Second

// deleted has the files that each deletion hits.
var deleted = map[day.EventKind]string{day.DeleteDB: database, day.DeleteLog: "member/wal/*.wal", day.DeleteCheckpoint: "member/index-checkpoint"}

// schedule prepares an event, and lets it happen at its time.
func (p *play) schedule(e day.Event) {
	switch {
	case e.Kind.IsRunbook():
		p.scheduleRunbook(e)
	case e.Kind == day.Cut:
		p.at(e.From, func() { p.last(e, e.At, p.links[e.At].Cut()) })
	default:
		for _, name := range day.Each(e.At) {
			// etcd's twin has no standby.
			if m := p.machine(name); m != nil {
				p.at(e.From, p.prepareFault(e, m))
			}
		}
	}
}

// prepareFault returns the function that causes a fault at one machine.
func (p *play) prepareFault(e day.Event, m *machine) func() {
	switch {
	case e.Kind == day.Rollback:
		earlier := p.newDirectory("earlier")
		release := m.halt(syscall.SIGKILL)
		copyFiles(m.volume.root, earlier)
		release()
		prepare("the restart after the copy of a volume", p.isWhole)
		return func() { p.exchangeVolume(e.Kind, m, earlier) }
	case e.Kind == day.Wipe:
		return func() { p.exchangeVolume(e.Kind, m, "") }
	case e.From == e.To:
		return func() { p.damage(e.Kind, m) }
	default:
		return func() { p.last(e, m.Name, p.disturb(e.Kind, m)) }
	}
}

// begin records a fault that lasts until `end` is called.
func (p *play) begin(kind day.EventKind, at string) (end func()) {
	var index int
	p.note(func(r *record.Record) {
		index, r.Faults = len(r.Faults), append(r.Faults, record.Fault{Kind: kind, At: at, Span: record.Span{From: p.now(), To: forever}})
	})
	return func() { p.note(func(r *record.Record) { r.Faults[index].To = p.now() }) }
}

// last records a fault that has begun, and repairs it at the end of its event.
func (p *play) last(e day.Event, at string, repair func()) {
	end := p.begin(e.Kind, at)
	p.sleepUntil(e.To)
	end()
	repair()
}

// disturb begins a fault that has a duration.
func (p *play) disturb(kind day.EventKind, m *machine) (repair func()) {
	set := func(flag *atomic.Bool) func() {
		flag.Store(true)
		return func() { flag.Store(false) }
	}
	shift := func(by time.Duration) func() {
		if !m.isOurs() {
			// etcd's clock cannot be shifted. Stanchion is compared with an etcd whose clocks are right.
			return func() {}
		}
		m.shiftClock(by)
		return func() { m.shiftClock(-by) }
	}
	switch kind {
	case day.Kill:
		return m.halt(syscall.SIGKILL)
	case day.Stop:
		return m.halt(syscall.SIGTERM)
	case day.Pause:
		return m.freeze()
	case day.Isolate:
		return p.isolate(m)
	case day.SlowDisk:
		return set(&m.volume.isSlow)
	case day.HungDisk:
		return set(&m.volume.hangs)
	case day.HungDB:
		return set(&m.volume.databaseHangs)
	case day.FullDisk:
		m.volume.setFull(true)
		return func() { m.volume.setFull(false) }
	case day.LateMount:
		defer m.halt(syscall.SIGKILL)()
		m.volume.unmount()
		return m.volume.mount
	case day.ClockAhead:
		return shift(365 * 24 * time.Hour)
	case day.ClockBehind:
		return shift(-time.Hour)
	}
	panic("no such fault: " + kind)
}

func (p *play) isolate(m *machine) (repair func()) {
	var mends []func()
	for names, link := range p.links {
		if strings.Contains(names, m.Name) {
			mends = append(mends, link.Cut())
		}
	}
	return func() {
		for _, mend := range mends {
			mend()
		}
	}
}

// damage changes the files of a running member. Nothing is recorded if it lacks the file or the value.
func (p *play) damage(kind day.EventKind, m *machine) {
	var isDone bool
	switch kind {
	case day.Rot:
		isDone = m.volume.rot(canaryValue)
	case day.OldRot:
		isDone = m.volume.rot(oldCanary)
	case day.Spoil:
		isDone = m.volume.spoil(rand.New(rand.NewPCG(p.day.Seed, uint64(m.Name[0]))))
	default:
		isDone = m.volume.remove(deleted[kind])
	}
	if !isDone {
		return
	}
	end := p.begin(kind, m.Name)
	if pattern, isDeletion := deleted[kind]; isDeletion {
		go func() {
			for len(m.volume.files(pattern)) == 0 {
				time.Sleep(200 * time.Millisecond)
			}
			end()
		}()
	}
}

// exchangeVolume starts the member again with the files of a directory, or without any.
func (p *play) exchangeVolume(kind day.EventKind, m *machine, files string) {
	defer m.halt(syscall.SIGKILL)()
	p.begin(kind, m.Name)
	m.volume.replace(files)
	time.Sleep(downtime)
}

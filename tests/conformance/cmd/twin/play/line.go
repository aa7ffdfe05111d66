package play

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

const (
	// slowRate is the bytes per second that a slow client receives on all its connections together.
	slowRate = 2_000_000
	// smallBuffer is the receive buffer of a slow or paused client. The kernel's would hold several megabytes.
	smallBuffer = 128 << 10
)

// line is the network of one client. It has an address of its own, by which members tell clients apart.
type line struct {
	play    *play
	pace    day.Pace
	address net.IP

	mu sync.Mutex
	// free is the time at which a slow line can carry more.
	free        time.Time
	connections []net.Conn
	isBlocked   bool
}

func (p *play) newLine(pace day.Pace) *line {
	p.lines++
	return &line{play: p, pace: pace, address: net.IPv4(127, 0, 1, byte(p.lines))}
}

func (l *line) dial(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: l.address}}
	if l.pace != day.Fast {
		dialer.Control = func(_, _ string, socket syscall.RawConn) (err error) {
			return errors.Join(socket.Control(func(fd uintptr) {
				err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, smallBuffer)
			}), err)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isBlocked {
		return nil, errors.New("the operator has locked the clients out")
	}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	l.connections = append(l.connections, conn)
	return pacedConn{conn, l}, nil
}

// setBlocked ends all connections and prevents new ones, or allows them again.
func (l *line) setBlocked(isBlocked bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isBlocked = isBlocked
	for _, conn := range l.connections {
		conn.Close()
	}
	l.connections = nil
}

// delay returns the time until the client may see bytes that have arrived. All clients are fast before and after the day.
func (l *line) delay(count int) time.Duration {
	now := l.play.now()
	if l.pace == day.Paused && record.Pause.Covers(record.Span{From: now, To: now}) {
		return record.Pause.To - now
	}
	if l.pace != day.Slow || now == 0 || now > day.Length {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Until(l.free) < 0 {
		l.free = time.Now()
	}
	l.free = l.free.Add(time.Duration(count) * time.Second / slowRate)
	return time.Until(l.free)
}

type pacedConn struct {
	net.Conn
	line *line
}

func (c pacedConn) Read(buffer []byte) (int, error) {
	count, err := c.Conn.Read(buffer[:min(len(buffer), smallBuffer)])
	time.Sleep(c.line.delay(count))
	return count, err
}

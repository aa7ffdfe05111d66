package relay

import (
	"bytes"
	"errors"
	"log"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Link is the network between two machines. It delays data without limiting its rate, unlike a Gate that sleeps. The zero
// value is a link without a delay.
type Link struct {
	delay atomic.Int64

	mu   sync.Mutex
	cuts int
	// mended is closed at the end of the last cut.
	mended chan struct{}
}

// SetRoundTrip delays each direction by half of the time.
func (l *Link) SetRoundTrip(d time.Duration) { l.delay.Store(int64(d / 2)) }

// Cut holds back all data and the ends of connections, until `mend` is called. Cuts may overlap.
// A sender that resets its connection meanwhile loses that data, as if it were still in its socket.
func (l *Link) Cut() (mend func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cuts++; l.cuts == 1 {
		l.mended = make(chan struct{})
	}
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.cuts--; l.cuts == 0 {
			close(l.mended)
		}
	})
}

func (l *Link) isCut() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cuts > 0
}

func (l *Link) awaitMended() {
	l.mu.Lock()
	mended := l.mended
	l.mu.Unlock()
	if mended != nil {
		<-mended
	}
}

// Limits for the data on its way in one direction of a connection. Together they exceed the largest window of TCP.
const (
	packetSize = 32 << 10
	inFlight   = 512
)

// packet is the result of one read. A packet without data is the end of the connection.
type packet struct {
	due  time.Time
	data []byte
}

// carry copies one direction of a connection until it ends. It then closes both sides.
func (l *Link) carry(from, to net.Conn) {
	packets := make(chan packet, inFlight)
	var isDiscarded atomic.Bool
	go func() {
		defer close(packets)
		buffer := make([]byte, packetSize)
		for {
			count, err := from.Read(buffer)
			isDiscarded.Store(errors.Is(err, syscall.ECONNRESET) && l.isCut())
			packets <- packet{time.Now().Add(time.Duration(l.delay.Load())), bytes.Clone(buffer[:count])}
			if count == 0 {
				return
			}
		}
	}()
	var clock timer
	defer clock.close()
	for p := range packets {
		if err := clock.sleep(time.Until(p.due)); err != nil {
			log.Panicf("the relay cannot delay its data: %v", err)
		}
		l.awaitMended()
		if isDiscarded.Load() {
			p.data = nil
		}
		if _, err := to.Write(p.data); err != nil || len(p.data) == 0 {
			from.Close()
			to.Close()
		}
	}
}

// Port forwards the connections to an address over links. While it is closed, it refuses them like a machine on which no
// server runs.
type Port struct {
	// Address is the address of the port, and Target that of the server.
	Address, Target string
	// Route selects the link for an accepted connection.
	Route func(net.Conn) *Link
}

// Open accepts connections until `shut` is called. Open connections then continue.
func (p Port) Open() (shut func(), err error) {
	listener, err := net.Listen("tcp", p.Address)
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			go p.forward(near)
		}
	}()
	return func() { listener.Close() }, nil
}

func (p Port) forward(near net.Conn) {
	link := p.Route(near)
	link.awaitMended()
	far, err := net.Dial("tcp", p.Target)
	if err != nil {
		near.Close()
		return
	}
	go link.carry(far, near)
	link.carry(near, far)
}

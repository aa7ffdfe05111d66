// Package relay has TCP relays in front of the ports of members. A judge can delay or cut their data without special
// rights.
package relay

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// Gate waits until data of a connection may continue, to the member or from it. It returns false if the connection must
// end. The end of a connection also waits for the gate.
type Gate func(toMember bool) bool

// Relays are running relays with their open connections.
type Relays struct {
	mu        sync.Mutex
	open      map[net.Conn]struct{}
	listeners []*listener
}

type listener struct {
	net.Listener
	target string
	begin  func(net.Conn) (Gate, []byte, error)
}

// New returns an empty set of relays.
func New() *Relays { return &Relays{open: map[net.Conn]struct{}{}} }

// Clients starts a relay for clients and returns its address.
func (r *Relays) Clients(target string, gate Gate) (string, error) {
	return r.listen(target, func(net.Conn) (Gate, []byte, error) { return gate, nil, nil })
}

// Peers starts a relay for other members and returns its address. `gate` receives the id of the member that has
// connected, or 0 if the first request does not contain it, such as a request for versions.
func (r *Relays) Peers(target string, gate func(sender uint64) Gate) (string, error) {
	return r.listen(target, func(conn net.Conn) (Gate, []byte, error) {
		sender, head, err := readSender(conn)
		return gate(sender), head, err
	})
}

// Reset ends all open connections.
func (r *Relays) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for conn := range r.open {
		conn.Close()
	}
}

// Close ends the relays. Open connections continue.
func (r *Relays) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.listeners {
		l.Close()
	}
}

// Restart ends a relay and its connections. After the pause, it listens at the same address again. Relays have numbers in
// the order of their start.
func (r *Relays) Restart(number int, pause time.Duration) error {
	r.mu.Lock()
	l := r.listeners[number]
	r.mu.Unlock()
	l.Close()
	r.mu.Lock()
	for conn := range r.open {
		if conn.LocalAddr().String() == l.Addr().String() {
			conn.Close()
		}
	}
	r.mu.Unlock()
	time.Sleep(pause)
	again, err := net.Listen("tcp", l.Addr().String())
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.listeners[number] = &listener{again, l.target, l.begin}
	go r.accept(r.listeners[number])
	return nil
}

func (r *Relays) listen(target string, begin func(net.Conn) (Gate, []byte, error)) (string, error) {
	opened, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	l := &listener{opened, target, begin}
	r.mu.Lock()
	r.listeners = append(r.listeners, l)
	r.mu.Unlock()
	go r.accept(l)
	return l.Addr().String(), nil
}

func (r *Relays) accept(l *listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go r.serve(conn, l.target, l.begin)
	}
}

func (r *Relays) serve(near net.Conn, target string, begin func(net.Conn) (Gate, []byte, error)) {
	defer near.Close()
	gate, head, err := begin(near)
	if err != nil {
		return
	}
	far, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer far.Close()
	r.track(near, far)
	defer r.untrack(near, far)
	done := make(chan struct{}, 2)
	pass := func(toMember bool, from io.Reader, to net.Conn) {
		carry(func() bool { return gate(toMember) }, from, to)
		done <- struct{}{}
	}
	go pass(true, io.MultiReader(bytes.NewReader(head), near), far)
	go pass(false, far, near)
	<-done
}

// readSender reads the header of a member's first request. It returns the sender's id and the bytes that it has read.
func readSender(conn net.Conn) (uint64, []byte, error) {
	var seen bytes.Buffer
	request, err := http.ReadRequest(bufio.NewReader(io.TeeReader(conn, &seen)))
	if err != nil {
		return 0, nil, err
	}
	sender, err := strconv.ParseUint(request.Header.Get("X-Server-From"), 16, 64)
	if err != nil {
		sender = 0
	}
	return sender, seen.Bytes(), nil
}

func (r *Relays) track(conns ...net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, conn := range conns {
		r.open[conn] = struct{}{}
	}
}

func (r *Relays) untrack(conns ...net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, conn := range conns {
		delete(r.open, conn)
	}
}

func carry(mayContinue func() bool, from io.Reader, to net.Conn) {
	buffer := make([]byte, 64<<10)
	for {
		count, err := from.Read(buffer)
		if !mayContinue() {
			return
		}
		if count > 0 {
			if _, err := to.Write(buffer[:count]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

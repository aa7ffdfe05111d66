package main

import (
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/relay"
)

// proxies is a network that needs no special rights: each peer port has a proxy, and all other members
// connect to it. The first request on a connection names its sender (X-Server-From), so each direction
// between two members can be blocked separately. Connections without a sender, such as requests for versions,
// depend only on the receiver. A proxy cannot lose single packets. It delays the data by a retransmission, or
// closes the connection.
type proxies struct {
	// named returns the name of the member with an id, or "" if it is unknown.
	named func(id uint64) string

	tcp     *relay.Relays
	mu      sync.Mutex
	changed *sync.Cond
	links   map[link]trouble
	rng     *rand.Rand
}

const retransmission = 200 * time.Millisecond

func newProxies(seed uint64, named func(uint64) string) *proxies {
	n := &proxies{named: named, tcp: relay.New(), links: map[link]trouble{}, rng: rand.New(rand.NewPCG(seed, 2))}
	n.changed = sync.NewCond(&n.mu)
	return n
}

func (n *proxies) what() string { return "proxies" }

func (n *proxies) delays() bool { return true }

// place makes a member advertise the address of its proxy.
func (n *proxies) place(m *members.Member) error {
	to := m.Name
	address, err := n.tcp.Peers(strings.TrimPrefix(m.Listen, "http://"), func(sender uint64) relay.Gate {
		from := n.named(sender)
		return func(toMember bool) bool {
			if toMember {
				return n.pass(link{from, to})
			}
			return n.pass(link{to, from})
		}
	})
	if err == nil {
		m.Peer = "http://" + address
	}
	return err
}

// end closes the proxies.
func (n *proxies) end() { n.tcp.Close() }

func (n *proxies) set(t trouble, links ...link) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range links {
		n.links[l] = t
	}
	n.changed.Broadcast()
	return nil
}

// heal releases blocked data. With `cut` it closes the connections instead, as after a long partition.
func (n *proxies) heal(cut bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links = map[link]trouble{}
	if cut {
		n.tcp.Reset()
	}
	n.changed.Broadcast()
	return nil
}

// pass waits until data may continue. It returns false if the connection must end.
func (n *proxies) pass(l link) bool {
	n.mu.Lock()
	for n.links[l].blocked {
		n.changed.Wait()
	}
	t := n.links[l]
	wait, ends := t.delay, false
	if t.loss > 0 && n.rng.Float64() < t.loss {
		wait += retransmission
		ends = n.rng.IntN(20) == 0
	}
	n.mu.Unlock()
	time.Sleep(wait)
	return !ends
}

package main

import (
	"strings"
	"sync"

	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/relay"
)

// relays are TCP relays in front of the client port and the peer port of each member. They can cut one member off:
// its connections stay open, but no data arrives.
type relays struct {
	tcp     *relay.Relays
	mu      sync.Mutex
	changed *sync.Cond
	// victim is the id of the member that is cut off from others, or 0.
	victim uint64
	from   sides
	// ids contains the member ids by name. They are known after the first start.
	ids map[string]uint64
}

// sides selects the connections that a partition cuts.
type sides struct{ members, clients bool }

func newRelays() *relays {
	r := &relays{tcp: relay.New(), ids: map[string]uint64{}}
	r.changed = sync.NewCond(&r.mu)
	return r
}

// place starts the relays of a member that is not running yet, and makes it advertise the one for its peer port. It
// returns the address for clients.
func (r *relays) place(m *members.Member) (string, error) {
	name := m.Name
	peer, err := r.tcp.Peers(strings.TrimPrefix(m.Listen, "http://"), func(sender uint64) relay.Gate {
		return r.gate(func() bool { return r.from.members && (r.ids[name] == r.victim || sender == r.victim) })
	})
	if err != nil {
		return "", err
	}
	m.Peer = "http://" + peer
	cuts := func() bool { return r.from.clients && r.ids[name] == r.victim }
	client, err := r.tcp.Clients(strings.TrimPrefix(m.Client, "http://"), r.gate(cuts))
	return "http://" + client, err
}

// learn stores the id of a running member.
func (r *relays) learn(m *members.Member) error {
	status, err := m.Status()
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ids[m.Name] = status.Header.MemberId
	return nil
}

// cut stops all data between a member and these sides.
func (r *relays) cut(m *members.Member, from sides) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.victim, r.from = r.ids[m.Name], from
}

// heal ends the partition. The held data arrives late, or with `reset` its connections end.
func (r *relays) heal(reset bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.victim = 0
	if reset {
		r.tcp.Reset()
	}
	r.changed.Broadcast()
}

// end closes all relays.
func (r *relays) end() {
	r.heal(true)
	r.tcp.Close()
}

// gate returns a gate that waits while there is a partition and `cuts` is true.
func (r *relays) gate(cuts func() bool) relay.Gate {
	return func(bool) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		for r.victim != 0 && cuts() {
			r.changed.Wait()
		}
		return true
	}
}

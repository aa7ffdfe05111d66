package main

import (
	"time"

	"stanchion.invalid/conformance/internal/members"
)

// wires is the network between the members. Each direction between two members can fail separately.
type wires interface {
	// what describes the kind of network.
	what() string
	// place connects a member that is not running yet.
	place(m *members.Member) error
	// set applies a fault to links.
	set(t trouble, links ...link) error
	// heal ends all faults. With `cut` it also closes connections, if the network does not do that itself.
	heal(cut bool) error
	// delays returns whether the network can delay data.
	delays() bool
	// end removes the network.
	end()
}

// link is one direction between two members, given by their names.
type link struct{ from, to string }

// trouble is a fault of a link.
type trouble struct {
	// blocked: no data arrives until the fault ends.
	blocked bool
	// delay is added to all data.
	delay time.Duration
	// loss is the share of lost packets.
	loss float64
}

// Prints raft messages in the encoding of Go's raft libraries: `raft 3.5` (always all fields) or `raft 3.7` (only the fields
// that were set). Tests of the crates compare their own bytes with these.
//
// Three nodes exchange messages. Each form of message (type and non-zero fields) is printed once: type, fields and bytes in
// hex, separated by tabs. An entry is type/term/index/data. A snapshot is term/index/data/voters/learners. Data and contexts
// are in hex.
//
// Both libraries register the same message names, so they need GOLANG_PROTOBUF_REGISTRATION_CONFLICT=ignore.
package main

import (
	"fmt"
	"os"
)

// One id has the size of real member ids.
var ids = []uint64{1, 0x8e9e05c52164694d, 3}

// message is a message of either library.
type message struct {
	from, to uint64
	kind     string
	// shape describes the non-zero fields.
	shape  string
	fields string
	bytes  []byte
	raw    any
}

// node is a node of either library.
type node interface {
	Campaign() error
	Propose(data []byte) error
	ReadIndex(context []byte)
	Tick()
	TransferLeader(id uint64)

	// proposeLearner adds a learner with the old kind of configuration change, proposeJoint with a joint one.
	proposeLearner(id uint64) error
	proposeJoint(add, remove uint64) error
	compact()
	// handle processes a Ready and returns its messages.
	handle() []message
	step(message) error
	leader() bool
}

type cluster struct {
	nodes map[uint64]node
	cut   map[uint64]bool
	seen  map[string]bool
}

func main() {
	starts := map[string]func(uint64) node{"3.5": start35, "3.7": start37}
	if len(os.Args) != 2 || starts[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: raft 3.5|3.7")
		os.Exit(2)
	}
	c := &cluster{nodes: map[uint64]node{}, cut: map[uint64]bool{}, seen: map[string]bool{}}
	for _, id := range ids {
		c.nodes[id] = starts[os.Args[1]](id)
	}
	fmt.Printf("# Messages of Go's raft library of etcd %s: type, fields, bytes. Made by tests/conformance/vectors/raft.\n", os.Args[1])
	c.converse()
}

// converse makes the nodes send every form of message.
func (c *cluster) converse() {
	one, two, three := c.nodes[ids[0]], c.nodes[ids[1]], c.nodes[ids[2]]

	// Pre-vote, vote, the leader's first entry; proposals and reads, also through a follower.
	check(one.Campaign())
	c.settle()
	check(one.Propose([]byte("first")))
	check(two.Propose([]byte("by way of a follower")))
	check(one.Propose(nil))
	c.settle()
	one.ReadIndex([]byte("read at the leader"))
	two.ReadIndex([]byte("read at a follower"))
	c.settle()
	c.tick(2)

	// A returning follower: many entries at once, then entries that the leader no longer has.
	c.cut[ids[2]] = true
	for i := range 5 {
		check(one.Propose(fmt.Appendf(nil, "while one is away %d", i)))
	}
	c.settle()
	c.cut[ids[2]] = false
	c.tick(3)
	c.cut[ids[2]] = true
	check(one.Propose(make([]byte, 300)))
	c.settle()
	one.compact()
	c.cut[ids[2]] = false
	c.tick(3)

	// Membership changes in both forms.
	check(one.proposeLearner(4))
	c.settle()
	check(one.proposeJoint(5, 4))
	c.settle()
	c.tick(2)

	// Leadership transfer at the request of a follower.
	two.TransferLeader(ids[1])
	c.settle()
	check(two.Propose([]byte("new leader")))
	c.settle()

	// A disconnected leader appends entries that are never committed, while another one is elected.
	c.cut[ids[1]] = true
	check(two.Propose([]byte("lost")))
	check(two.Propose([]byte("lost too")))
	c.settle()
	c.elect(ids[0], ids[2])
	check(one.Propose([]byte("kept")))
	c.settle()
	c.cut[ids[1]] = false
	c.tick(4)

	// A candidate with an old log is refused, after the leader is disconnected.
	c.cut[ids[2]] = true
	check(one.Propose([]byte("not seen by the candidate")))
	c.settle()
	c.cut[ids[2]], c.cut[ids[0]] = false, true
	for range 10 {
		two.Tick()
	}
	check(three.Campaign())
	c.settle()
	c.cut[ids[0]] = false
	c.tick(12)
}

// elect makes two nodes forget a disconnected leader until the first of them leads. Timeouts are random, so
// the other one may win first and then transfers leadership.
func (c *cluster) elect(candidate, voter uint64) {
	for !c.nodes[candidate].leader() {
		c.nodes[candidate].Tick()
		c.nodes[voter].Tick()
		c.settle()
		if c.nodes[voter].leader() {
			c.nodes[voter].TransferLeader(candidate)
			c.settle()
		}
	}
}

func (c *cluster) tick(n int) {
	for range n {
		for _, id := range ids {
			c.nodes[id].Tick()
		}
		c.settle()
	}
}

// settle delivers messages until no node sends any more.
func (c *cluster) settle() {
	for busy := true; busy; {
		busy = false
		for _, id := range ids {
			for _, m := range c.nodes[id].handle() {
				busy = true
				c.print(m)
				if to := c.nodes[m.to]; to != nil && !c.cut[id] && !c.cut[m.to] {
					// The refusal of a proposal also causes a message.
					_ = to.step(m)
				}
			}
		}
	}
}

func (c *cluster) print(m message) {
	if key := m.kind + " " + m.shape; !c.seen[key] {
		c.seen[key] = true
		fmt.Printf("%s\t%s\t%x\n", m.kind, m.fields, m.bytes)
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

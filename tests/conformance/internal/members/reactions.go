package members

import (
	"bytes"
	"encoding/json"
	"os"
	"time"
)

// Reaction is a log line in which Stanchion calls itself sick, or hands over the leadership for its disk, its links or its data.
type Reaction struct {
	// Time is that of the member's clock.
	Time time.Time
	// Cause is the sickness, or the reason for the handover.
	Cause string
	// BlamesLinks is false if the member blames its disk.
	BlamesLinks bool
	// Transferee is the hexadecimal id of the member that a handover has chosen.
	Transferee string
}

// DamagedLeader is the reason for the handover of a leader that needs a repair.
const DamagedLeader = "the database of the leader is damaged"

// handovers has these reasons for a handover, and whether they are about links.
var handovers = map[string]bool{"its disk is much faster": false, "it is much nearer to a majority": true, DamagedLeader: false}

// Reactions returns those of all processes of the member.
func (m *Member) Reactions() (all []Reaction, err error) {
	log, err := os.ReadFile(m.Dir + ".log")
	for text := range bytes.Lines(log) {
		var line struct {
			TS                             time.Time
			Msg, Cause, Reason, Transferee string
		}
		// A panic is no JSON, and a kill can cut a line short.
		if json.Unmarshal(text, &line) != nil {
			continue
		}
		if line.Msg == "this member is sick, and the others serve" {
			all = append(all, Reaction{line.TS, line.Cause, line.Cause == "cut-off", ""})
		} else if blamesLinks, isListed := handovers[line.Reason]; isListed {
			all = append(all, Reaction{line.TS, line.Reason, blamesLinks, line.Transferee})
		}
	}
	return all, err
}

// HasLedAs returns whether the member has won an election with this hexadecimal id. etcd logs the same words.
func (m *Member) HasLedAs(id string) (bool, error) {
	log, err := os.ReadFile(m.Dir + ".log")
	return bytes.Contains(log, []byte("raft.node: "+id+" elected leader "+id)), err
}

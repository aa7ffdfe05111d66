package main

import (
	"bytes"
	"encoding/json"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"stanchion.invalid/conformance/internal/harness"
)

// dumped is a line of `stanchion util wal dump -w json`.
type dumped struct {
	Term, Index uint64
	Type        string
	Request     json.RawMessage
}

// sameRequests compares the output of `stanchion util wal dump` with the entries and requests that etcd's packages decode.
func sameRequests(dir string) error {
	log, err := wal.OpenForRead(zap.NewNop(), dir, &walpb.Snapshot{Index: new(uint64), Term: new(uint64)})
	if err != nil {
		return err
	}
	defer log.Close()
	_, _, entries, err := log.ReadAll()
	if err != nil {
		return err
	}
	out, err := harness.Output(nil, harness.Binary(), "util", "wal", "dump", dir, "-w", "json")
	if err != nil {
		return err
	}
	lines := bytes.Split(bytes.TrimSpace(out), []byte("\n"))
	if len(lines) != len(entries) {
		return fmt.Errorf("%d lines for %d entries", len(lines), len(entries))
	}
	for i, entry := range entries {
		var line dumped
		if err := json.Unmarshal(lines[i], &line); err != nil {
			return err
		}
		if line.Term != entry.GetTerm() || line.Index != entry.GetIndex() || !line.shows(entry) {
			return fmt.Errorf("entry %d of term %d is %.200q, but it prints %.400s", entry.GetIndex(), entry.GetTerm(), entry.Data, lines[i])
		}
	}
	return nil
}

func (line dumped) shows(entry *raftpb.Entry) bool {
	var theirs, ours pb.InternalRaftRequest
	switch {
	case entry.GetType() != raftpb.EntryNormal:
		return line.Type == "conf_change"
	case len(entry.Data) == 0:
		return line.Type == "empty"
	case proto.Unmarshal(entry.Data, &theirs) != nil || theirs.Header == nil:
		// This release of the packages has no type for these requests.
		return line.Type == "v2"
	}
	theirs.Header = nil
	return protojson.Unmarshal(fmt.Appendf(nil, "{%q:%s}", line.Type, line.Request), &ours) == nil && proto.Equal(&theirs, &ours)
}

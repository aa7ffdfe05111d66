package streams

import (
	"maps"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Watcher 1 gets the revisions 10 and 30, and watcher 2 the revision 20.
var written = []*mvccpb.Event{
	{Kv: &mvccpb.KeyValue{Key: []byte("a"), ModRevision: 10}},
	{Kv: &mvccpb.KeyValue{Key: []byte("b"), ModRevision: 20}},
	{Kv: &mvccpb.KeyValue{Key: []byte("a"), ModRevision: 30}},
}

func soundRecord() *record {
	header := func(revision int64) *pb.ResponseHeader {
		return &pb.ResponseHeader{ClusterId: 7, MemberId: 8, RaftTerm: 2, Revision: revision}
	}
	return &record{
		identity: header(1), live: true, requested: []int64{40},
		watchers: []*pb.WatchCreateRequest{{WatchId: 1, Key: []byte("a"), StartRevision: 6}, {WatchId: 2, Key: []byte("b"), StartRevision: 6}},
		responses: []*pb.WatchResponse{
			0: {Header: header(5), WatchId: 1, Created: true},
			1: {Header: header(5), WatchId: 2, Created: true},
			2: {Header: header(10), WatchId: 1, Events: written[0:1]},
			3: {Header: header(20), WatchId: 2, Events: written[1:2]},
			4: {Header: header(30), WatchId: 1, Events: written[2:3]},
			5: {Header: header(40), WatchId: wholeStream},
		},
	}
}

func TestASoundStreamHasAllProperties(t *testing.T) {
	if err := check([]*record{soundRecord()}, written); err != nil {
		t.Fatal(err)
	}
}

func TestEachFaultViolatesItsProperty(t *testing.T) {
	for number, fault := range []struct {
		violated property
		apply    func(*record)
	}{
		{accepted, func(r *record) { r.refusal = rpctypes.ErrGRPCNoLeader }},
		{identified, func(r *record) { r.responses[5].Header.MemberId++ }},
		{confirmed, func(r *record) { r.responses = append(r.responses, r.responses[0]) }},
		{complete, func(r *record) { r.responses = slices.Insert(r.responses, 4, r.responses[4]) }},
		{fragmented, func(r *record) { r.watchers[0].Fragment, r.responses[2].Fragment = true, true }},
		{headerCovers, func(r *record) { r.responses[2].Header.Revision-- }},
		{headerNotAhead, func(r *record) { r.live, r.responses[2].Header.Revision = false, 30 }},
		{headerNotAhead, func(r *record) { r.responses = slices.Delete(r.responses, 4, 5) }},
		{headersRise, func(r *record) { r.live, r.responses[4].Header.Revision = false, 41 }},
		{headersRise, func(r *record) { r.responses[5].Header.RaftTerm-- }},
		{liveOrder, func(r *record) { slices.Reverse(r.responses[3:5]) }},
		{liveHeader, func(r *record) { r.responses[2].Header.Revision++ }},
		{liveStart, func(r *record) { r.responses[0].Header.Revision-- }},
		{progressAsked, func(r *record) { r.requested = nil }},
		{progressAsked, func(r *record) { r.responses[5].WatchId = 1 }},
		{progressFresh, func(r *record) { r.requested[0]++ }},
	} {
		r, found := soundRecord(), violations{}
		fault.apply(r)
		r.check(written, found)
		if !slices.Equal(slices.Collect(maps.Keys(found)), []property{fault.violated}) {
			t.Errorf("fault %d must violate only %q: %v", number, fault.violated, found)
		}
	}
}

package play

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
)

type promises = []record.Promise

func broken(breaches []record.Breach) (all promises) {
	for _, b := range breaches {
		all = append(all, b.Promise)
	}
	return slices.Compact(all)
}

func header(revision int64) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: revision} }

func pair(key, value string, revision int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), CreateRevision: revision, ModRevision: revision, Version: 1}
}

func acknowledge(l *ledger, key, value string, revision int64) promises {
	return broken(l.open(&pb.PutRequest{Key: []byte(key), Value: []byte(value)}, 0).close(&pb.PutResponse{Header: header(revision)}, nil, 0))
}

// written returns a ledger at revision 4, with one write that has no answer.
func written() *ledger {
	l := newLedger()
	acknowledge(l, "a", "old", 2)
	acknowledge(l, "a", "new", 3)
	acknowledge(l, "b", "only", 4)
	l.send([]byte("b"), []byte("open"))
	return l
}

func TestARangeMustAgreeWithTheLedgerAlsoInATransaction(t *testing.T) {
	a, b := pair("a", "new", 3), pair("b", "only", 4)
	list := func(revision, count int64, kvs ...*mvccpb.KeyValue) *pb.RangeResponse {
		return &pb.RangeResponse{Header: header(revision), Kvs: kvs, Count: count, More: count > int64(len(kvs))}
	}
	for name, c := range map[string]struct {
		revision, limit int64
		answer          *pb.RangeResponse
		breaks          promises
	}{
		"right":             {0, 0, list(4, 2, a, b), nil},
		"unanswered write":  {0, 0, list(5, 2, a, pair("b", "open", 5)), nil},
		"earlier revision":  {2, 0, list(4, 1, pair("a", "old", 2)), nil},
		"first page":        {0, 1, list(4, 2, a), nil},
		"skips in a page":   {0, 1, list(4, 2, b), promises{record.KeptWrites}},
		"missing key":       {0, 0, list(4, 1, a), promises{record.KeptWrites}},
		"older write":       {0, 0, list(4, 2, pair("a", "old", 2), b), promises{record.KeptWrites}},
		"older value":       {0, 0, list(4, 2, pair("a", "old", 3), b), promises{record.KeptWrites}},
		"neighbour's value": {0, 0, list(4, 2, a, pair("b", "new", 4)), promises{record.RightValues}},
		"invented key":      {0, 0, list(4, 3, a, b, pair("c", "", 4)), promises{record.RightValues}},
		"stale":             {0, 0, list(3, 1, a), promises{record.Linearizable}},
		"wrong order":       {0, 0, list(4, 2, b, a), promises{record.RightAnswers}},
		"cut short":         {0, 0, list(4, 2, a), promises{record.RightAnswers}},
		"from the future":   {2, 0, list(4, 1, a), promises{record.RightAnswers}},
	} {
		request := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Revision: c.revision, Limit: c.limit}
		require.Equal(t, c.breaks, broken(written().open(request, 0).close(c.answer, nil, 0)), name)

		txn := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: request}}}}
		answer := &pb.TxnResponse{Header: c.answer.Header}
		require.Equal(t, promises{record.RightAnswers}, broken(written().open(txn, 0).close(answer, nil, 0)), name)
		answer.Responses = []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: c.answer}}}
		require.Equal(t, c.breaks, broken(written().open(txn, 0).close(answer, nil, 0)), name)
	}
}

func TestAWriteNeedsANewRevision(t *testing.T) {
	require.Empty(t, acknowledge(written(), "c", "", 5))
	require.Equal(t, promises{record.Linearizable, record.KeptWrites}, acknowledge(written(), "c", "", 4))
}

func TestAnUpdateMustFollowItsCompare(t *testing.T) {
	require.NoError(t, written().checkUpdate("a", 3, &clientv3.TxnResponse{Header: header(5), Succeeded: true}))
	require.Error(t, written().checkUpdate("a", 2, &clientv3.TxnResponse{Header: header(5), Succeeded: true}))
	require.Error(t, written().checkUpdate("a", 3, &clientv3.TxnResponse{Header: header(4)}))
}

func TestCompactedNeedsARequestThatCoversTheRevision(t *testing.T) {
	for request, isExplained := range map[any]bool{
		&pb.RangeRequest{Revision: 2}: true, &pb.RangeRequest{Revision: 3}: false, &pb.RangeRequest{}: false,
		&pb.CompactionRequest{Revision: 3}: true, &pb.CompactionRequest{Revision: 4}: false, &pb.PutRequest{}: false,
	} {
		l := written()
		l.compact(3)
		require.Equal(t, isExplained, l.open(request, 0).close(nil, rpctypes.ErrGRPCCompacted, 0) == nil, request)
	}
}

func TestAWatchMayInventNeitherEventsNorCompactions(t *testing.T) {
	for response, breaks := range map[*clientv3.WatchResponse]promises{
		{CompactRevision: 3}: nil,
		{CompactRevision: 4}: {record.KeptHistory},
		{Events: []*clientv3.Event{{Kv: pair("a", "new", 3)}}}:  nil,
		{Events: []*clientv3.Event{{Kv: pair("a", "odd", 5)}}}:  {record.RightValues},
		{Events: []*clientv3.Event{{Kv: pair("b", "only", 4)}}}: {record.RightAnswers},
	} {
		p := &play{ledger: written()}
		p.ledger.compact(3)
		(&watcher{client: &client{play: p}, prefix: "a", next: 1}).take(*response)
		require.Equal(t, breaks, broken(p.record.Breaches), response)
	}
}

func TestACompactionExcusesNoOverdueEvent(t *testing.T) {
	require.NoError(t, (&watcher{skipped: []gap{{1, 2, time.Second}}}).checkGaps(written().below("a")))
	require.Error(t, (&watcher{skipped: []gap{{1, 2, 18 * time.Second}}}).checkGaps(written().below("a")))
}

func TestAnswersOfTheGatewayAreChecked(t *testing.T) {
	const start = `{"header":{"revision":"4"},"count":"1","kvs":[{"key":"YQ==","create_revision":"2","mod_revision":"3","version":"2"`
	for text, breaks := range map[string]promises{
		start + `,"value":"bmV3"}]}`: nil, start + `}]}`: {record.RightValues}, start: {record.RightAnswers},
		`{}`: {record.Linearizable},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }))
		p := &play{ledger: written(), release: harness.Ours, working: t.Context()}
		g := gateway{client: &client{play: p}, http: server.Client()}
		g.do(day.Length, "list", server.URL, "kv/range", &pb.RangeRequest{Key: []byte("a")}, &pb.RangeResponse{})
		server.Close()
		require.Equal(t, breaks, broken(p.record.Breaches), text)
	}
}

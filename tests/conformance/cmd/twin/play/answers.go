package play

// All requests for keys pass through this file, so no workload can omit the check of an answer.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"stanchion.invalid/conformance/cmd/twin/record"
)

// intercept checks each attempt of a gRPC call.
func (p *play) intercept(
	ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	var server peer.Peer
	x := p.ledger.open(request, p.now())
	err := invoke(ctx, method, request, answer, conn, append(slices.Clip(options), grpc.Peer(&server))...)
	if refusal, isMeasured := ctx.Value(refusalKey{}).(*atomic.Pointer[error]); isMeasured && status.Code(err) == codes.Unavailable {
		refusal.Store(&err)
	}
	if breaches := x.close(answer, err, p.now()); len(breaches) > 0 {
		p.blame(record.MemberAt(fmt.Sprint(server.Addr)), breaches)
	}
	return err
}

// exchange is a request with its answer.
type exchange struct {
	ledger  *ledger
	request any
	span    record.Span
	// known is the highest revision that was acknowledged before the request.
	known      int64
	hasWritten bool
	breaches   []record.Breach
}

// open enters a request before it is sent.
func (l *ledger) open(request any, now time.Duration) *exchange {
	switch r := request.(type) {
	case *pb.PutRequest:
		l.send(r.Key, r.Value)
	case *pb.TxnRequest:
		for _, op := range slices.Concat(r.Success, r.Failure) {
			if put := op.GetRequestPut(); put != nil {
				l.send(put.Key, put.Value)
			}
		}
	case *pb.CompactionRequest:
		l.compact(r.Revision)
	}
	return &exchange{ledger: l, request: request, span: record.Span{From: now}, known: l.revision()}
}

// close enters the result, and returns the promises that it breaks.
func (x *exchange) close(answer any, err error, now time.Duration) []record.Breach {
	x.span.To = now
	if err != nil {
		x.expect(!errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted) || x.mayBeCompacted(), record.KeptHistory, "a request fails with: %v", err)
		return x.breaches
	}
	switch a := answer.(type) {
	case *pb.PutResponse:
		x.put(x.request.(*pb.PutRequest), a, a.Header.GetRevision())
	case *pb.RangeResponse:
		x.list(x.request.(*pb.RangeRequest), a, a.Header.GetRevision())
	case *pb.TxnResponse:
		x.txn(x.request.(*pb.TxnRequest), a)
	}
	return x.breaches
}

func (x *exchange) expect(holds bool, promise record.Promise, format string, args ...any) bool {
	if !holds {
		x.breaches = append(x.breaches, record.Breach{Promise: promise, Detail: fmt.Sprintf(format, args...)})
	}
	return holds
}

// mayBeCompacted returns whether somebody has asked for a compaction that explains the refusal of the request.
func (x *exchange) mayBeCompacted() bool {
	switch r := x.request.(type) {
	case *pb.RangeRequest:
		return r.Revision > 0 && x.ledger.compactionsFrom(r.Revision+1) > 0
	case *pb.HashKVRequest:
		return x.ledger.compactionsFrom(r.Revision) > 0
	case *pb.CompactionRequest:
		// One of them is this request.
		return x.ledger.compactionsFrom(r.Revision) > 1
	}
	return false
}

// txn checks the operations of the chosen branch. No workload reads a key before it writes it in the same branch.
func (x *exchange) txn(r *pb.TxnRequest, a *pb.TxnResponse) {
	ops := r.Failure
	if a.Succeeded {
		ops = r.Success
	}
	if !x.expect(len(a.Responses) == len(ops), record.RightAnswers, "a transaction answers %d of %d operations", len(a.Responses), len(ops)) {
		return
	}
	for i, op := range ops {
		if put := op.GetRequestPut(); put != nil {
			x.put(put, a.Responses[i].GetResponsePut(), a.Header.GetRevision())
		} else if list := op.GetRequestRange(); list != nil {
			x.list(list, a.Responses[i].GetResponseRange(), a.Header.GetRevision())
		}
	}
}

func (x *exchange) put(r *pb.PutRequest, a *pb.PutResponse, revision int64) {
	e := entry{newWrite(revision, r.Key, r.Value), x.span}
	if !x.hasWritten {
		x.expect(revision > x.known, record.Linearizable, "the write of %s began after that of revision %d had ended", e.write, x.known)
		x.breaches, x.hasWritten = append(x.breaches, x.ledger.claim(e)...), true
	}
	if r.PrevKv {
		var former []write
		if a.GetPrevKv() != nil {
			former = append(former, writeOf(a.PrevKv))
		}
		x.breaches = append(x.breaches, x.ledger.checkRange(keyRange{from: e.key}, revision-1, former)...)
	}
	if r.Lease == 0 {
		x.ledger.keep(e)
	}
}

func (x *exchange) list(r *pb.RangeRequest, a *pb.RangeResponse, revision int64) {
	x.expect(r.Serializable || revision >= x.known, record.Linearizable, "a read of %q has revision %d after the write of %d", r.Key, revision, x.known)
	if r.CountOnly || r.KeysOnly {
		return
	}
	keys, revision := keyRange{string(r.Key), string(r.RangeEnd)}, cmp.Or(r.Revision, revision)
	// Only the keys of locks and leases are sorted or filtered.
	isPlain := r.SortTarget == pb.RangeRequest_KEY && r.MaxCreateRevision == 0
	var found []write
	for i, kv := range a.GetKvs() {
		w := writeOf(kv)
		isInPlace := keys.has(w.key) && (i == 0 || !isPlain || found[i-1].key < w.key)
		hasRevisions := 0 < kv.CreateRevision && 0 < kv.Version && kv.CreateRevision+kv.Version-1 <= w.revision && w.revision <= revision
		if !isInPlace || !hasRevisions {
			x.expect(false, record.RightAnswers, "key %d of a read of %q at revision %d is %s, version %d since %d", i, r.Key, revision, w, kv.Version, kv.CreateRevision)
			return
		}
		found = append(found, w)
	}
	if !isPlain {
		x.breaches = append(x.breaches, x.ledger.checkValues(found...)...)
		return
	}
	size, count, more := int64(len(found)), a.GetCount(), a.GetMore()
	fits := size == min(count, cmp.Or(r.Limit, count)) && more == (size < count)
	if x.expect(fits, record.RightAnswers, "a read of %q with limit %d has %d of %d keys, and more=%t", r.Key, r.Limit, size, count, more) {
		if more {
			keys.to = found[size-1].key + "\x00"
		}
		x.breaches = append(x.breaches, x.ledger.checkRange(keys, revision, found)...)
	}
}

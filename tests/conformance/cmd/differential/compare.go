package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// differs compares both responses to a request field by field and returns the first difference. Allowed
// differences are masked first. The remaining time of leases may differ by `apart` seconds.
func differs(r request, answers [2]answer, apart int64) error {
	a, b := answers[theirs], answers[ours]
	if reason := allowed(r, a, b); reason != "" {
		return nil
	}
	if a.status.Code() != b.status.Code() || statusText(a) != statusText(b) {
		return fmt.Errorf("status: etcd %s, ours %s", a, b)
	}
	if len(a.messages) != len(b.messages) {
		return fmt.Errorf("%d messages, ours %d: etcd %s, ours %s", len(a.messages), len(b.messages), a, b)
	}
	for i := range a.messages {
		mask(r.message, a.messages[i], b.messages[i], apart)
		if !proto.Equal(a.messages[i], b.messages[i]) {
			return fmt.Errorf("message %d:\n      etcd %.3000s\n      ours %.3000s", i, text(a.messages[i]), text(b.messages[i]))
		}
	}
	return nil
}

func (r *round) differs(q request, answers [2]answer) error {
	return differs(q, answers, r.pair.apart())
}

// withoutDecoderText cuts the text of the protobuf library from the status message of a unary call or a stream.
func withoutDecoderText(message string) string {
	for _, prefix := range []string{"grpc: error unmarshalling request:", "grpc: failed to unmarshal the received message:"} {
		if strings.HasPrefix(message, prefix) {
			return prefix
		}
	}
	return message
}

// statusText omits the texts of the decoding library, and which side detected a timeout first.
func statusText(a answer) string {
	message := a.status.Message()
	if a.status.Code() == codes.Internal {
		return withoutDecoderText(message)
	}
	if a.status.Code() == codes.DeadlineExceeded && strings.Contains(message, "RST_STREAM") {
		return context.DeadlineExceeded.Error()
	}
	return message
}

// mask equalizes fields that may differ: times, sizes, addresses and undefined orders.
func mask(request, a, b proto.Message, apart int64) {
	switch a := a.(type) {
	case *pb.StatusResponse:
		b := b.(*pb.StatusResponse)
		b.DbSize, b.DbSizeInUse, b.RaftIndex, b.RaftAppliedIndex = a.DbSize, a.DbSizeInUse, a.RaftIndex, a.RaftAppliedIndex
		// etcd raises a storage version of 3.5.0 some seconds after the start, Stanchion before it serves.
		if a.StorageVersion == "3.5.0" && b.StorageVersion == "3.7.0" {
			b.StorageVersion = a.StorageVersion
		}
		b.Version = a.Version
		for i := range min(len(a.Errors), len(b.Errors)) {
			a.Errors[i], b.Errors[i] = oneBlank(a.Errors[i]), oneBlank(b.Errors[i])
		}
		slices.Sort(a.Errors)
		slices.Sort(b.Errors)
	case *pb.HashResponse:
		// The hash covers all buckets, and the bucket of members contains each side's own client address.
		b.(*pb.HashResponse).Hash = a.Hash
	case *pb.MemberListResponse:
		maskMembers(a.Members, b.(*pb.MemberListResponse).Members)
	case *pb.MemberAddResponse:
		maskMembers(a.Members, b.(*pb.MemberAddResponse).Members)
	case *pb.MemberRemoveResponse:
		maskMembers(a.Members, b.(*pb.MemberRemoveResponse).Members)
	case *pb.MemberUpdateResponse:
		maskMembers(a.Members, b.(*pb.MemberUpdateResponse).Members)
	case *pb.MemberPromoteResponse:
		maskMembers(a.Members, b.(*pb.MemberPromoteResponse).Members)
	case *pb.LeaseTimeToLiveResponse:
		b := b.(*pb.LeaseTimeToLiveResponse)
		b.TTL = about(a.TTL, b.TTL, apart)
		slices.SortFunc(a.Keys, bytes.Compare)
		slices.SortFunc(b.Keys, bytes.Compare)
	case *pb.LeaseLeasesResponse:
		sortLeases(a.Leases)
		sortLeases(b.(*pb.LeaseLeasesResponse).Leases)
	case *pb.AlarmResponse:
		sortAlarms(a.Alarms)
		sortAlarms(b.(*pb.AlarmResponse).Alarms)
	case *pb.RangeResponse:
		if r, ok := request.(*pb.RangeRequest); ok {
			maskTies(r, a, b.(*pb.RangeResponse))
		}
	case *pb.TxnResponse:
		if r, ok := request.(*pb.TxnRequest); ok {
			maskTxn(r, a, b.(*pb.TxnResponse))
		}
	}
}

// oneBlank replaces several blanks by one, because their number in a message's text form depends on the Go
// build.
func oneBlank(s string) string { return strings.Join(strings.Fields(s), " ") }

// about returns a if b differs by at most `apart`.
func about(a, b, apart int64) int64 {
	if a > 0 && b > 0 && max(a-b, b-a) <= apart {
		return a
	}
	return b
}

func maskMembers(a, b []*pb.Member) {
	for i := range min(len(a), len(b)) {
		if len(a[i].ClientURLs) == len(b[i].ClientURLs) {
			b[i].ClientURLs = a[i].ClientURLs
		}
	}
}

func sortLeases(l []*pb.LeaseStatus) {
	slices.SortFunc(l, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
}

func sortAlarms(l []*pb.AlarmMember) {
	slices.SortFunc(l, func(a, b *pb.AlarmMember) int {
		return cmp.Or(cmp.Compare(a.MemberID, b.MemberID), cmp.Compare(a.Alarm, b.Alarm))
	})
}

// maskTies compares a sorted range with undefined order among equal values, because etcd's sort is unstable.
// If a limit falls between equal values, either key may be included.
func maskTies(r *pb.RangeRequest, a, b *pb.RangeResponse) {
	if r.SortTarget == pb.RangeRequest_KEY || len(a.Kvs) != len(b.Kvs) {
		return
	}
	for i := range a.Kvs {
		if sortField(r.SortTarget, a.Kvs[i]) != sortField(r.SortTarget, b.Kvs[i]) {
			return
		}
	}
	if !a.More && !b.More {
		byKey := func(x, y *mvccpb.KeyValue) int { return bytes.Compare(x.Key, y.Key) }
		slices.SortFunc(a.Kvs, byKey)
		slices.SortFunc(b.Kvs, byKey)
		return
	}
	b.Kvs = a.Kvs
}

func sortField(target pb.RangeRequest_SortTarget, kv *mvccpb.KeyValue) string {
	switch target {
	case pb.RangeRequest_VERSION:
		return fmt.Sprint(kv.Version)
	case pb.RangeRequest_CREATE:
		return fmt.Sprint(kv.CreateRevision)
	case pb.RangeRequest_MOD:
		return fmt.Sprint(kv.ModRevision)
	}
	return string(kv.Value)
}

func maskTxn(r *pb.TxnRequest, a, b *pb.TxnResponse) {
	taken := r.Failure
	if a.Succeeded {
		taken = r.Success
	}
	if a.Succeeded != b.Succeeded || len(a.Responses) != len(b.Responses) || len(a.Responses) != len(taken) {
		return
	}
	for i, op := range taken {
		x, y := a.Responses[i], b.Responses[i]
		if op.GetRequestRange() != nil && x.GetResponseRange() != nil && y.GetResponseRange() != nil {
			maskTies(op.GetRequestRange(), x.GetResponseRange(), y.GetResponseRange())
		}
		if op.GetRequestTxn() != nil && x.GetResponseTxn() != nil && y.GetResponseTxn() != nil {
			maskTxn(op.GetRequestTxn(), x.GetResponseTxn(), y.GetResponseTxn())
		}
	}
}

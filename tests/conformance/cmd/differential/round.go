package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"stanchion.invalid/conformance/internal/harness"
)

// round is the run of one seed: a new pair, a series of requests, and concurrent watch streams.
type round struct {
	seed    uint64
	pair    *pair
	gen     *generator
	watches []*watchPair
	// history is true while a watcher may still read past events.
	history bool
	// alarmSteps is the number of steps until alarms are switched off.
	alarmSteps int
	sent       int
	byMethod   map[string]int
	recent     []string
	found      []error
	// all contains the requests so far, if keeps is set.
	keeps bool
	all   []request
}

// recentKept is the number of requests that are printed with a difference.
const recentKept = 12

// ask sends one request to both sides, compares the responses, and updates the generator.
func (r *round) ask(ctx context.Context, q request) [2]answer {
	if r.gen.users != nil && q.as == "" {
		q.as = root
	}
	r.sent++
	r.byMethod[q.path]++
	if r.keeps {
		r.all = append(r.all, q)
	}
	answers := r.pair.both(ctx, q)
	line := fmt.Sprintf("%d %.700s", r.sent, q)
	r.recent = append(r.recent, line)
	if len(r.recent) > recentKept {
		r.recent = r.recent[1:]
	}
	if err := r.differs(q, answers); err != nil {
		r.report(err)
	}
	r.learn(q, answers[theirs])
	if r.gen.users != nil {
		r.learnUsers(ctx, q, answers[theirs])
	}
	return answers
}

func (r *round) report(err error) {
	text := fmt.Sprintf("seed %d: %v\n    last requests:", r.seed, err)
	for _, line := range r.recent {
		text += "\n      " + line
	}
	r.found = append(r.found, fmt.Errorf("%s", text))
}

func (r *round) learn(q request, a answer) {
	if a.status.Code() != codes.OK {
		return
	}
	for _, m := range a.messages {
		if h := headerOf(m); h != nil && h.Revision > r.gen.revision {
			r.gen.revision = h.Revision
		}
	}
	switch m := q.message.(type) {
	case *pb.CompactionRequest:
		r.gen.compact, r.gen.everCompacted = m.Revision, true
	case *pb.LeaseGrantRequest:
		r.gen.leases = append(r.gen.leases, m.ID)
	case *pb.LeaseRevokeRequest:
		r.gen.forget(m.ID)
	case *pb.AlarmRequest:
		if m.Action == pb.AlarmRequest_ACTIVATE && m.Alarm != pb.AlarmType_NONE {
			r.gen.alarms++
			r.alarmSteps = 30
		}
	}
}

func headerOf(m proto.Message) *pb.ResponseHeader {
	f := m.ProtoReflect().Descriptor().Fields().ByName("header")
	if f == nil || f.Kind() != protoreflect.MessageKind || !m.ProtoReflect().Has(f) {
		return nil
	}
	h, _ := m.ProtoReflect().Get(f).Message().Interface().(*pb.ResponseHeader)
	return h
}

// run sends the given number of requests, or fewer after differences.
func (r *round) run(ctx context.Context, requests int) {
	streams := 3
	if r.gen.users != nil {
		streams = 0
		r.prepareUsers(ctx)
	}
	for range streams {
		w, err := r.pair.openWatch()
		if err != nil {
			r.report(err)
			return
		}
		defer w.close()
		r.watches = append(r.watches, w)
	}
	for r.sent < requests && len(r.found) < *maxFound {
		r.step(ctx)
		if err := r.pair.alive(); err != nil {
			r.report(err)
			return
		}
	}
	r.clearAlarms(ctx)
	r.settle(ctx)
	r.compareStores(ctx)
	if r.gen.users != nil {
		r.compareUsers(ctx)
	}
}

func (r *round) step(ctx context.Context) {
	if r.gen.alarms > 0 {
		if r.alarmSteps--; r.alarmSteps < 0 {
			r.clearAlarms(ctx)
		}
	} else if len(r.watches) > 0 && r.gen.chance(40) {
		r.watchStep(ctx)
		return
	}
	var q request
	if r.gen.users != nil {
		q = r.gen.userStep()
	} else {
		q = r.gen.step()
	}
	if _, ok := q.message.(*pb.CompactionRequest); ok {
		if r.gen.alarms > 0 {
			return
		}
		// Whether a compaction cancels a watcher that reads past events depends on timing, so the round waits for
		// them.
		r.settle(ctx)
	}
	r.rewriteAtEtcd(ctx, q)
	answers := r.ask(ctx, q)
	if c, ok := q.message.(*pb.CompactionRequest); ok && !c.Physical && answers[theirs].status.Code() == codes.OK {
		// The hash depends on the progress of the compaction. A second request with `physical` is refused, but only
		// after the rows are removed.
		r.ask(ctx, request{path: q.path, message: &pb.CompactionRequest{Revision: c.Revision, Physical: true}})
	}
	r.renewUsed(ctx, q)
}

// rewriteAtEtcd gives etcd the revision that a Lock or a Campaign adds at our server if its key exists.
func (r *round) rewriteAtEtcd(ctx context.Context, q request) {
	var put *pb.PutRequest
	switch m := q.message.(type) {
	case *v3lockpb.LockRequest:
		put = &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%x", m.Name, m.Lease), IgnoreValue: true, IgnoreLease: true}
	case *v3electionpb.CampaignRequest:
		put = &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%x", m.Name, m.Lease), Value: m.Value, Lease: m.Lease}
	default:
		return
	}
	isNew := &pb.Compare{Key: put.Key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}
	txn := &pb.TxnRequest{Compare: []*pb.Compare{isNew}, Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}
	r.pair.send(ctx, theirs, request{path: "/etcdserverpb.KV/Txn", message: txn, as: q.as})
}

// renewUsed renews the lease of a lock or election request. etcd creates a session for it, and whether that
// renews the lease depends on timing.
func (r *round) renewUsed(ctx context.Context, q request) {
	var lease int64
	switch m := q.message.(type) {
	case *v3lockpb.LockRequest:
		lease = m.Lease
	case *v3electionpb.CampaignRequest:
		lease = m.Lease
	case *v3electionpb.ProclaimRequest:
		lease = m.GetLeader().GetLease()
	case *v3electionpb.ResignRequest:
		lease = m.GetLeader().GetLease()
	}
	if lease != 0 {
		r.ask(ctx, request{path: "/etcdserverpb.Lease/LeaseKeepAlive", message: &pb.LeaseKeepAliveRequest{ID: lease}})
	}
}

func (r *round) clearAlarms(ctx context.Context) {
	if r.gen.alarms == 0 {
		return
	}
	for member := range uint64(3) {
		for _, alarm := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
			r.ask(ctx, request{path: "/etcdserverpb.Maintenance/Alarm", message: &pb.AlarmRequest{
				Action: pb.AlarmRequest_DEACTIVATE, MemberID: member, Alarm: alarm}})
		}
	}
	r.gen.alarms = 0
}

// settle waits until the streams are complete, and compares them.
func (r *round) settle(ctx context.Context) {
	if r.history {
		// etcd sends past events every 100 ms, or later.
		if err := r.pair.caughtUp(ctx); err != nil {
			r.report(err)
		}
		r.history = false
	}
	answers := r.ask(ctx, request{path: "/etcdserverpb.KV/Put", message: &pb.PutRequest{Key: []byte(sentinelKey)}})
	if answers[theirs].status.Code() != codes.OK || answers[ours].status.Code() != codes.OK {
		return
	}
	revision := answers[theirs].messages[0].(*pb.PutResponse).Header.Revision
	for i, w := range r.watches {
		arrived := w.await(harness.Patience, func(s *watchSide) bool { return s.highest[sentinelID] >= revision })
		err := w.same()
		for deadline := time.Now().Add(20 * time.Second); err != nil && time.Now().Before(deadline); err = w.same() {
			time.Sleep(2 * time.Millisecond)
		}
		if err == nil && !arrived {
			err = fmt.Errorf("the event of revision %d did not arrive", revision)
		}
		if err != nil {
			r.report(fmt.Errorf("watch stream %d: %w", i, err))
			w.forgetDifferent()
		}
	}
}

// compareStores compares the complete contents at the end of a round.
func (r *round) compareStores(ctx context.Context) {
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	r.ask(ctx, request{path: "/etcdserverpb.KV/Range", message: all})
	for _, revision := range []int64{r.gen.compact, (r.gen.compact + r.gen.revision) / 2} {
		past := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision}
		r.ask(ctx, request{path: "/etcdserverpb.KV/Range", message: past})
		r.ask(ctx, request{path: "/etcdserverpb.Maintenance/HashKV", message: &pb.HashKVRequest{Revision: revision}})
	}
	r.ask(ctx, request{path: "/etcdserverpb.Maintenance/HashKV", message: &pb.HashKVRequest{}})
	r.ask(ctx, request{path: "/etcdserverpb.Lease/LeaseLeases", message: &pb.LeaseLeasesRequest{}})
}

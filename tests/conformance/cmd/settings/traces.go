package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"stanchion.invalid/conformance/internal/harness"
)

// phases are the spans that Stanchion adds below a write.
var phases = []string{"queue", "sync", "quorum", "apply"}

func traces(j *harness.Judge) error {
	theirs, err := traced(j, "3.7")
	if err != nil {
		return err
	}
	ours, err := traced(j, harness.Ours)
	if err != nil {
		return err
	}
	var differences []error
	for at, tree := range theirs {
		if tree == "" || ours[at] != tree {
			differences = append(differences, fmt.Errorf("etcd has\n      %s\n    Stanchion has\n      %s", tree, ours[at]))
		}
	}
	j.Check(errors.Join(differences...), "%d calls have the spans, attributes and events of etcd 3.7 below the caller's span", len(calls))
	j.Check(writePhases(j), "a write has its four phases on the leader and on followers")
	j.Check(badCollector(j), "requests are served while the collector is missing or stalled, and spans arrive afterwards")
	return nil
}

func spanID(number int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(number)) }

// below returns the context of a caller whose trace and span have the id `number`, as kube-apiserver sends it.
func below(number int, sampled string) context.Context {
	parent := fmt.Sprintf("00-%032x-%016x-%s", number, number, sampled)
	return metadata.AppendToOutgoingContext(context.Background(), "traceparent", parent, "tracestate", "vendor=value")
}

func dial(m member) (*grpc.ClientConn, error) {
	return grpc.NewClient(fmt.Sprintf("127.0.0.1:%d", m.client), grpc.WithTransportCredentials(insecure.NewCredentials()))
}

func exportTo(port int) []string {
	return []string{"--enable-distributed-tracing", fmt.Sprintf("--distributed-tracing-address=127.0.0.1:%d", port)}
}

type call func(context.Context, *grpc.ClientConn) error

func unary(method string, request, response any) call {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		return conn.Invoke(ctx, "/etcdserverpb."+method, request, response)
	}
}

// stream sends each request and reads one response for it. With `ends`, it then waits for the end of the stream.
func stream(method string, response any, ends bool, requests ...any) call {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		s, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/etcdserverpb."+method)
		for at, request := range requests {
			if err == nil {
				err = s.SendMsg(request)
			}
			if err == nil && ends && at == len(requests)-1 {
				err = s.CloseSend()
			}
			if err == nil {
				err = s.RecvMsg(response)
			}
		}
		for err == nil && ends {
			if err = s.RecvMsg(response); err == io.EOF {
				return nil
			}
		}
		return err
	}
}

var (
	key = []byte("/registry/a")
	put = unary("KV/Put", &pb.PutRequest{Key: key, Value: []byte("secret")}, &pb.PutResponse{})

	calls = []call{
		put,
		unary("KV/Range", &pb.RangeRequest{Key: key, RangeEnd: []byte("/z"), Limit: 5, Revision: 2, KeysOnly: true}, &pb.RangeResponse{}),
		stream("KV/RangeStream", &pb.RangeStreamResponse{}, true, &pb.RangeRequest{Key: key}),
		unary("Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 7, TTL: 600}, &pb.LeaseGrantResponse{}),
		stream("Lease/LeaseKeepAlive", &pb.LeaseKeepAliveResponse{}, true, &pb.LeaseKeepAliveRequest{ID: 7}, &pb.LeaseKeepAliveRequest{ID: 7}),
		unary("KV/Txn", &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("/missing"), Target: pb.Compare_MOD}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Lease: 7}}}},
		}, &pb.TxnResponse{}),
		unary("KV/Txn", &pb.TxnRequest{}, &pb.TxnResponse{}),
		stream("Watch/Watch", &pb.WatchResponse{}, false,
			&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key, RangeEnd: []byte{0}, PrevKv: true}}},
			&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}}),
		unary("KV/DeleteRange", &pb.DeleteRangeRequest{Key: key}, &pb.DeleteRangeResponse{}),
		unary("Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: 7}, &pb.LeaseRevokeResponse{}),
		unary("KV/Compact", &pb.CompactionRequest{Revision: 3}, &pb.CompactionResponse{}),
		unary("Maintenance/Status", &pb.StatusRequest{}, &pb.StatusResponse{}),
		func(ctx context.Context, conn *grpc.ClientConn) error {
			if unary("KV/Range", &pb.RangeRequest{Key: key, Revision: 1}, &pb.RangeResponse{})(ctx, conn) == nil {
				return errors.New("a compacted revision is readable")
			}
			return nil
		},
	}
)

// traced makes all calls to a release. It returns the tree of spans for each, and then the attributes of the service.
func traced(j *harness.Judge, release string) ([]string, error) {
	m, err := newMember(j.Temp("traced-" + release))
	if err != nil {
		return nil, err
	}
	port, err := harness.FreePort()
	c := newCollector()
	defer c.server.Stop()
	if err := errors.Join(err, c.listen(port)); err != nil {
		return nil, err
	}
	flags := append(exportTo(port), "--distributed-tracing-service-name=store", "--distributed-tracing-instance-id=m1")
	p, err := m.start(release, nil, flags...)
	if err != nil {
		return nil, err
	}
	defer p.kill()
	conn, err := dial(m)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	read, unsampled := unary("KV/Range", &pb.RangeRequest{Key: key}, &pb.RangeResponse{}), len(calls)+1
	failures := []error{read(below(unsampled, "00"), conn), read(context.Background(), conn)}
	for at, call := range calls {
		failures = append(failures, call(below(at+1, "01"), conn))
	}
	var trees []string
	for at := range calls {
		failures = append(failures, p.await(func() bool { return len(c.children(spanID(at+1))) > 0 }))
		trees = append(trees, c.tree(spanID(at+1)))
	}
	if others := c.tree(spanID(unsampled)) + c.tree(nil); others != "" {
		failures = append(failures, fmt.Errorf("%s has spans of calls that are not sampled: %s", release, others))
	}
	return append(trees, c.resource), errors.Join(failures...)
}

func writePhases(j *harness.Judge) error {
	port, err := harness.FreePort()
	c := newCollector()
	defer c.server.Stop()
	if err := errors.Join(err, c.listen(port)); err != nil {
		return err
	}
	url := func(_, port int) string { return local(port) }
	members, kill, err := cluster(j.Temp("phases"), slices.Repeat([]string{harness.Ours}, 3), url, exportTo(port)...)
	defer kill()
	if err != nil {
		return err
	}
	// Each attempt has its own trace.
	number := 0
	for _, m := range members {
		conn, err := dial(m)
		if err != nil {
			return err
		}
		defer conn.Close()
		err = harness.Again(context.Background(), func(context.Context) error {
			number++
			return put(below(number, "01"), conn)
		})
		if err == nil {
			err = harness.Again(context.Background(), func(context.Context) error { return hasPhases(c, number) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasPhases checks that the phases follow each other without a gap, within the span of the operation.
func hasPhases(c *collector, number int) error {
	call := c.children(spanID(number))
	if len(call) == 0 {
		return context.DeadlineExceeded
	}
	operation := c.children(call[0].SpanId)[0]
	var names []string
	end := operation.StartTimeUnixNano
	for at, phase := range c.children(operation.SpanId) {
		began := phase.StartTimeUnixNano
		if began < end || at > 0 && began > end || phase.EndTimeUnixNano < began || phase.EndTimeUnixNano > operation.EndTimeUnixNano {
			return fmt.Errorf("%v does not follow the time %d within %v", phase, end, operation)
		}
		names, end = append(names, phase.Name), phase.EndTimeUnixNano
	}
	if !slices.Equal(names, phases) {
		return fmt.Errorf("the phases are %q", names)
	}
	return nil
}

func badCollector(j *harness.Judge) error {
	m, err := newMember(j.Temp("bad-collector"))
	if err != nil {
		return err
	}
	p, err := m.start(harness.Ours, nil, append(exportTo(m.spare), "--distributed-tracing-sampling-rate=1000000")...)
	if err != nil {
		return err
	}
	defer p.kill()
	conn, err := dial(m)
	if err != nil {
		return err
	}
	defer conn.Close()
	// These writes have more spans than the member queues.
	load := func() error {
		failures := make([]error, 32)
		var clients sync.WaitGroup
		for at := range failures {
			clients.Go(func() {
				for range 50 {
					failures[at] = errors.Join(failures[at], harness.Again(context.Background(), func(ctx context.Context) error {
						_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("\xff")})
						return err
					}))
				}
			})
		}
		clients.Wait()
		return errors.Join(failures...)
	}
	if err := errors.Join(load(), p.await(func() bool { return strings.Contains(p.output(), "failed to export spans") })); err != nil {
		return err
	}
	c := newCollector()
	defer c.server.Stop()
	c.stalled.Lock()
	err = errors.Join(c.listen(m.spare), load())
	c.stalled.Unlock()
	return errors.Join(err, p.await(func() bool {
		return put(below(1, "01"), conn) == nil && len(c.children(spanID(1))) > 0 && len(c.children(nil)) > 0
	}))
}

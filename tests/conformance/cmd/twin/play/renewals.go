package play

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// confirmations follows all streams of renewals. A lease must last for its TTL from the sending of a confirmed renewal.
type confirmations struct {
	// breach takes each early end.
	breach func(error)

	mu    sync.Mutex
	until map[int64]time.Time
}

// noteEnd takes the answer that a lease has ended.
func (c *confirmations) noteEnd(lease int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if left := time.Until(c.until[lease]); left > 0 {
		c.breach(fmt.Errorf("a lease has ended %s before the time that its renewal has confirmed", left))
	}
}

func (c *confirmations) intercept(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil {
		return nil, err
	}
	return &renewalStream{stream, c, map[int64][]time.Time{}}, nil
}

// renewalStream pairs the responses for each lease with its requests, in their order.
type renewalStream struct {
	grpc.ClientStream
	*confirmations
	sent map[int64][]time.Time
}

func (s *renewalStream) SendMsg(message any) error {
	if request, isRenewal := message.(*pb.LeaseKeepAliveRequest); isRenewal {
		s.mu.Lock()
		s.sent[request.ID] = append(s.sent[request.ID], time.Now())
		s.mu.Unlock()
	}
	return s.ClientStream.SendMsg(message)
}

func (s *renewalStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	response, isRenewal := message.(*pb.LeaseKeepAliveResponse)
	if err != nil || !isRenewal {
		return err
	}
	if response.TTL <= 0 {
		s.noteEnd(response.ID)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if sent := s.sent[response.ID]; len(sent) > 0 {
		s.until[response.ID], s.sent[response.ID] = sent[0].Add(time.Duration(response.TTL)*time.Second), sent[1:]
	}
	return nil
}

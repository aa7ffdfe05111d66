// This file has the clients. Each one has several watchers on one stream, and records the responses.

package streams

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

const (
	// progressPeriod is the time between two progress requests, as in Kubernetes.
	progressPeriod = 100 * time.Millisecond
	// window is small, so that a pause of a client soon reaches the member.
	window = 64 << 10
	// wholeStream is the watch id in the answer to a progress request.
	wholeStream = -1
)

// errBroken ends a stream whose link the judge breaks.
var errBroken = errors.New("the link is broken")

// habits is the behaviour of a client.
type habits struct {
	// live is set if the watchers have no start revision, and never lag in etcd. The phase then triggers each progress request.
	live bool
	// pauses is set if the client does not read while load.pause is locked.
	pauses bool
	// cancels is set if the client cancels its last watcher after the first events.
	cancels bool
	// breaks has, for each of the first links, the number of responses with events after which it breaks.
	breaks []int
}

// client continues at the next member if its stream ends. It resumes each watcher after its last header, as APISIX does.
type client struct {
	habits
	load      *load
	name      string
	route     route
	member    int
	userAgent string
	// watchers have the ids from 1, and the revision at which they resume.
	watchers []*pb.WatchCreateRequest
	// progressDue triggers a progress request.
	progressDue chan struct{}

	isConfirmed atomic.Bool
	// reached is the revision that the headers of all watchers have reached.
	reached atomic.Int64
}

func (c *client) run() {
	for ; c.load.ctx.Err() == nil; c.member = (c.member + 1) % memberCount {
		err := c.follow()
		switch {
		case errors.Is(err, errBroken):
		case c.load.change.explains(err, c.member):
			sleep(c.load.ctx, 20*time.Millisecond)
		default:
			c.load.abort(fmt.Errorf("the stream of %s at m%d ends: %w", c.name, c.member, err))
		}
	}
}

// follow opens a link with a stream, and returns the reason for its end.
func (c *client) follow() error {
	var link atomic.Pointer[net.TCPConn]
	connect := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			link.Store(conn.(*net.TCPConn))
		}
		return conn, err
	}
	conn, err := dial(c.load.cluster.addresses[c.route][c.member],
		grpc.WithContextDialer(connect), grpc.WithUserAgent(c.userAgent), grpc.WithStaticStreamWindowSize(window))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(c.load.ctx))
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	// The link ends before gRPC can cancel the stream.
	defer link.Load().Close()
	return c.receive(c.begin(stream))
}

// session is an open stream with its record.
type session struct {
	*record
	stream  pb.Watch_WatchClient
	sending sync.Mutex
}

// send leaves errors to the receiver, which gets the status of the stream.
func (s *session) send(request *pb.WatchRequest) {
	s.sending.Lock()
	defer s.sending.Unlock()
	_ = s.stream.Send(request)
}

func (s *session) requestProgressAfter(read *pb.RangeResponse) {
	s.requested = append(s.requested, read.GetHeader().GetRevision())
	s.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
}

func creation(watcher *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: watcher}}
}

func (c *client) begin(stream pb.Watch_WatchClient) *session {
	s := &session{stream: stream, record: &record{
		name: fmt.Sprintf("%s at m%d", c.name, c.member), identity: c.load.cluster.identities[c.member], live: c.live,
		mayOmitPrevious: c.load.cluster.isEtcd() && !c.live,
	}}
	c.load.keep(s.record)
	for _, watcher := range c.watchers {
		s.watchers = append(s.watchers, proto.CloneOf(watcher))
		request := proto.CloneOf(watcher)
		if c.live {
			request.StartRevision = 0
		}
		s.send(creation(request))
	}
	return s
}

func (c *client) receive(s *session) error {
	unconfirmed, untilBreak := len(c.watchers), math.MaxInt
	if len(c.breaks) > 0 {
		untilBreak, c.breaks = c.breaks[0], c.breaks[1:]
	}
	for untilBreak > 0 && !c.load.change.hasDrained(c.member) {
		response, err := s.stream.Recv()
		if err != nil {
			return err
		}
		if c.pauses {
			c.load.pause.RLock()
			c.load.pause.RUnlock()
		}
		s.responses = append(s.responses, response)
		switch {
		case response.Canceled:
			if response.WatchId != s.canceled {
				return fmt.Errorf("the member cancels a watcher: %v", response)
			}
			c.watchers = slices.DeleteFunc(c.watchers, func(w *pb.WatchCreateRequest) bool { return w.WatchId == s.canceled })
			c.cancels = false
		case response.Created:
			// In etcd, the answer to an earlier progress request need not hold for a new watcher.
			if unconfirmed--; unconfirmed == 0 {
				kv := c.load.cluster.kv(c.member)
				c.load.tasks.Go(func() { c.requestProgress(s, kv) })
				c.isConfirmed.Store(true)
			}
		case !response.Fragment:
			c.resumeAfter(response)
			if len(response.Events) > 0 {
				untilBreak--
				c.cancelOnce(s)
			}
		}
	}
	return errBroken
}

func (c *client) resumeAfter(response *pb.WatchResponse) {
	reached := int64(math.MaxInt64)
	for _, watcher := range c.watchers {
		if response.WatchId == watcher.WatchId || response.WatchId == wholeStream {
			watcher.StartRevision = response.Header.GetRevision() + 1
		}
		reached = min(reached, watcher.StartRevision-1)
	}
	c.reached.Store(reached)
}

func (c *client) cancelOnce(s *session) {
	if c.cancels && s.canceled == 0 {
		s.canceled = int64(len(c.watchers))
		request := &pb.WatchCancelRequest{WatchId: s.canceled}
		s.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: request}})
	}
}

// requestProgress runs until the end of the stream. It reads the member's revision before each request.
func (c *client) requestProgress(s *session, kv pb.KVClient) {
	var ticks <-chan time.Time
	if !c.live {
		ticks = time.Tick(progressPeriod)
	}
	for ctx := s.stream.Context(); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
		case <-c.progressDue:
		}
		read, err := kv.Range(ctx, &pb.RangeRequest{Key: unwatchedKey, Serializable: true})
		if err != nil && ctx.Err() == nil && !c.load.change.hasBegun() {
			c.load.abort(fmt.Errorf("read for %s: %w", s.name, err))
		}
		s.requestProgressAfter(read)
	}
}

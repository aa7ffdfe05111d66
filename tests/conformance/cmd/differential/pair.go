package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"stanchion.invalid/conformance/internal/harness"
)

// Both sides of a pair. etcd is the reference.
const (
	theirs = 0
	ours   = 1
)

var (
	sideNames = [2]string{"etcd", "ours"}
	releases  = [2]string{"3.7", harness.Ours}
)

// pair is an etcd and a Stanchion member with equal settings, which get the same requests in the same order.
type pair struct {
	members [2]*harness.Etcd
	conns   [2]*grpc.ClientConn
	names   autoNames
	// tokens contains the tokens of each side by user name.
	tokens [2]map[string]string
	// slowest is the duration of the slowest request in nanoseconds. Both sides may have executed a request this
	// far apart.
	slowest atomic.Int64
}

// startPair starts both members with empty directories. etcd runs without syncs, because only responses are
// compared.
func startPair(dir string, flags ...string) (*pair, error) {
	p := &pair{}
	for side, release := range releases {
		member, err := harness.Start(release, dir+"/"+release, append([]string{"--unsafe-no-fsync", "--bcrypt-cost=4"}, flags...)...)
		if err != nil {
			p.stop()
			return nil, err
		}
		p.members[side] = member
		p.conns[side], err = dial(member.Address())
		if err != nil {
			p.stop()
			return nil, err
		}
	}
	// etcd sets its versions after it begins to serve, and refuses some requests before.
	err := p.awaitPage(context.Background(), "/version", func(page string) bool {
		return strings.Contains(page, `"etcdcluster":"3.7.`) && strings.Contains(page, `"storage":"3.7.`)
	})
	if err != nil {
		p.stop()
		return nil, err
	}
	return p, nil
}

var slowWatchers = regexp.MustCompile(`(?m)^etcd_debugging_mvcc_slow_watcher_total 0$`)

// caughtUp waits until no watcher on either side reads past events.
func (p *pair) caughtUp(ctx context.Context) error {
	return p.awaitPage(ctx, "/metrics", slowWatchers.MatchString)
}

// awaitPage waits until both sides return a page that `says` accepts.
func (p *pair) awaitPage(ctx context.Context, path string, says func(page string) bool) error {
	for side, member := range p.members {
		for deadline := time.Now().Add(harness.Patience); ; time.Sleep(5 * time.Millisecond) {
			answer := oneHTTP(ctx, http.MethodGet, member.Endpoint+path, nil, nil)
			if answer.err == nil && says(string(answer.body)) {
				break
			}
			if time.Now().After(deadline) {
				return fmt.Errorf("side %d does not come to rest: %s", side, answer)
			}
		}
	}
	return nil
}

func dial(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30), grpc.MaxCallSendMsgSize(1<<30)))
}

func (p *pair) stop() {
	for side := range p.members {
		if p.conns[side] != nil {
			p.conns[side].Close()
		}
		if p.members[side] != nil {
			p.members[side].Kill()
		}
	}
}

// alive returns an error if a member has ended. No request may cause that.
func (p *pair) alive() error {
	for side, name := range sideNames {
		if p.members[side].Exited() {
			return fmt.Errorf("the process of %s has ended", name)
		}
	}
	return nil
}

// answer is the complete response of one side: its messages in order, and the final status.
type answer struct {
	messages []proto.Message
	status   *status.Status
}

func (a answer) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %q", a.status.Code(), a.status.Message())
	for _, m := range a.messages {
		fmt.Fprintf(&b, " {%.1500s}", text(m))
	}
	return b.String()
}

// request is a call: the full path of the method, and its message or raw bytes.
type request struct {
	path    string
	message proto.Message
	raw     []byte
	timeout time.Duration
	// as is the user whose token is sent; empty for none.
	as string
}

func (r request) String() string {
	path := r.path
	if r.as != "" {
		path = r.as + ": " + path
	}
	if r.raw != nil {
		return fmt.Sprintf("%s raw %x", path, r.raw[:min(len(r.raw), 200)])
	}
	return fmt.Sprintf("%s {%.900s}", path, text(r.message))
}

// both sends a request to both sides at the same time.
func (p *pair) both(ctx context.Context, r request) [2]answer {
	began := time.Now()
	var answers [2]answer
	var wait sync.WaitGroup
	for side := range answers {
		wait.Add(1)
		go func() {
			defer wait.Done()
			answers[side] = p.send(ctx, side, r)
		}()
	}
	wait.Wait()
	p.took(time.Since(began))
	p.keepTokens(r, answers)
	return answers
}

func (p *pair) took(d time.Duration) {
	for {
		slowest := p.slowest.Load()
		if int64(d) <= slowest || p.slowest.CompareAndSwap(slowest, int64(d)) {
			return
		}
	}
}

// apart returns the allowed difference of a lease's remaining time in seconds. Times are rounded, and both
// the grant and this request may reach the sides at different times.
func (p *pair) apart() int64 {
	return 2 + 2*int64(time.Duration(p.slowest.Load())/time.Second)
}

func (p *pair) send(ctx context.Context, side int, r request) answer {
	limit := r.timeout
	if limit == 0 {
		limit = harness.Patience
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ctx = p.withToken(ctx, side, r)
	var in any = rawBytes(r.raw)
	if r.raw == nil {
		in = p.names.write(side, r.message)
	}
	method, err := methodOf(r.path)
	if err != nil {
		// An unknown method returns only a status, so the type does not matter.
		var out rawBytes
		return answer{status: status.Convert(p.conns[side].Invoke(ctx, r.path, in, &out, grpc.ForceCodecV2(rawCodec{})))}
	}
	desc := &grpc.StreamDesc{ServerStreams: true, ClientStreams: method.IsStreamingClient()}
	stream, err := p.conns[side].NewStream(ctx, desc, r.path, grpc.ForceCodecV2(rawCodec{}))
	if err != nil {
		return answer{status: status.Convert(err)}
	}
	if err := stream.SendMsg(in); err != nil && err != io.EOF {
		return answer{status: status.Convert(err)}
	}
	_ = stream.CloseSend()
	var a answer
	for {
		out := newMessage(method.Output())
		err := stream.RecvMsg(out)
		if err == io.EOF {
			a.status = status.New(0, "")
			return a
		}
		if err != nil {
			a.status = status.Convert(err)
			return a
		}
		a.messages = append(a.messages, p.names.read(side, out))
	}
}

// methodOf finds "/package.Service/Method" among the linked messages.
func methodOf(path string) (protoreflect.MethodDescriptor, error) {
	service, method, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
	if err != nil {
		return nil, err
	}
	described, ok := found.(protoreflect.ServiceDescriptor)
	if !ok {
		return nil, fmt.Errorf("%s is no service", service)
	}
	if m := described.Methods().ByName(protoreflect.Name(method)); m != nil {
		return m, nil
	}
	return nil, fmt.Errorf("%s has no method %s", service, method)
}

func newMessage(d protoreflect.MessageDescriptor) proto.Message {
	found, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		panic(err) // the service's messages are linked in wherever the service is
	}
	return found.New().Interface()
}

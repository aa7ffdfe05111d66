package play

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
)

// client is etcd's Go client, whose calls are recorded.
type client struct {
	*clientv3.Client
	play *play
	// name is also the name of its user. at is its member, or empty.
	name, at string
	line     *line
}

func (p *play) newClient(name, at string, pace day.Pace) *client {
	if p.day.Has(day.Users) && name == string(day.Kubernetes) {
		// Only this role may compact.
		p.addUser(name, "root")
	} else if p.day.Has(day.Users) {
		p.addUser(name, "clients")
	}
	c := &client{play: p, name: name, at: at, line: p.newLine(pace)}
	p.clientLines = append(p.clientLines, c.line)
	return c.another()
}

// another returns the same client with connections of its own.
func (c *client) another(options ...grpc.DialOption) *client {
	other := *c
	other.Client = c.play.connectWith(c.line, c.name, c.play.endpoints(c.at), options)
	return &other
}

// connect returns a client whose calls are not recorded. Without a user, it does not sign in.
func (p *play) connect(l *line, user, endpoint string) *clientv3.Client {
	return p.connectWith(l, user, []string{endpoint}, nil)
}

func (p *play) connectWith(l *line, user string, endpoints []string, options []grpc.DialOption) (c *clientv3.Client) {
	// gRPC's pauses between attempts to connect are random and grow, which would hide the time at which a member returns.
	steady := backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1, MaxDelay: 200 * time.Millisecond}
	config := clientv3.Config{
		Endpoints: endpoints, TLS: p.clientTLS, Logger: zap.NewNop(),
		DialOptions: append(options, grpc.WithChainUnaryInterceptor(p.intercept), grpc.WithChainStreamInterceptor(p.confirmed.intercept),
			grpc.WithContextDialer(l.dial), grpc.WithConnectParams(grpc.ConnectParams{Backoff: steady, MinConnectTimeout: patience})),
	}
	if p.day.Has(day.Users) && user != "" {
		config.Username, config.Password, config.DialTimeout = user, password, timeout
	}
	prepare("a connection", func(context.Context) (err error) {
		c, err = clientv3.New(config)
		return err
	})
	return c
}

// do makes a request with the usual timeout, and records it. It returns whether it has succeeded.
func (c *client) do(name string, request func(context.Context) error) bool {
	return c.doWithin(timeout, name, request)
}

// doWithin repeats the request after a transient error, like a correct client.
func (c *client) doWithin(limit time.Duration, name string, request func(context.Context) error) bool {
	call := record.Call{Client: c.name, Name: name, At: c.at}
	return nil == c.play.measure(c.until(limit), call, limit, func(ctx context.Context) error {
		for {
			err := request(ctx)
			// A member forgets its tokens at a restart. A lock has only the text with which its watch was canceled.
			isTransient := harness.Transient(err) || err != nil && strings.HasSuffix(err.Error(), rpctypes.ErrInvalidAuthToken.Error())
			if !isTransient || !pause(ctx, 100*time.Millisecond) {
				return err
			}
		}
	})
}

// until returns the context of a call. The client `locks` is closed at the end of the day.
func (c *client) until(limit time.Duration) context.Context {
	if limit == listTimeout && c.line.pace != day.Fast && c.name != string(day.Locks) {
		return c.play.overtime
	}
	return c.play.working
}

// awaitEvent records the wait for the event of a write that has just succeeded. `sent` is the start of that write.
func (c *client) awaitEvent(limit time.Duration, name string, sent time.Time, await func(context.Context) error) {
	call := record.Call{Client: c.name, Name: name, At: c.at, WriteTime: time.Since(sent)}
	_ = c.play.measure(c.play.working, call, limit, await)
}

// mustLast records a state that must last all day. Call `end` if it ends.
func (c *client) mustLast(name string) (end func(error)) {
	var once sync.Once
	note := func(outcome record.Outcome, reason, server string) {
		once.Do(func() {
			now := c.play.now()
			call := record.Call{
				Client: c.name, Name: name, At: c.at, Server: server, Span: record.Span{From: now, To: now}, Outcome: outcome, Err: reason, Lasting: true,
			}
			c.play.note(func(r *record.Record) { r.Calls = append(r.Calls, call) })
		})
	}
	c.play.at(day.Length, func() { note(record.Succeeded, "", "") })
	return func(err error) {
		stream, _ := errors.AsType[streamError](err)
		note(record.Refused, err.Error(), stream.server)
	}
}

// streamError is a failure on a stream, with the member that has answered on it last.
type streamError struct {
	error
	server string
}

// put writes a key. It returns the revision, or 0 after a failure.
func (c *client) put(name, key, value string) (revision int64) {
	c.do(name, func(ctx context.Context) error {
		put, err := c.Put(ctx, key, value)
		if err == nil {
			revision = put.Header.Revision
		}
		return err
	})
	return revision
}

// filler returns a value that cannot be compressed, and differs from all others.
func filler(size int) string {
	value := make([]byte, size)
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], rand.Uint64())
	_, _ = rand.NewChaCha8(seed).Read(value) // It never fails.
	return string(value)
}

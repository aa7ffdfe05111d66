// This file starts the members, and has the judge's own connections to them.

package streams

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	memberCount = 3
	// electionTimeout is long, so that a busy machine causes no election.
	electionTimeout = 4 * time.Second
	// Stillness is the longest pause of the machine with a valid result.
	Stillness = electionTimeout / 2
)

// route is the way from a client to a member.
type route string

const (
	direct  route = "directly"
	proxied route = "through HAProxy"
)

var routes = []route{direct, proxied}

type cluster struct {
	members.Cluster
	release string
	proxy   *haproxy
	// addresses, conns and identities have one item for each member.
	addresses  map[route][]string
	conns      []*grpc.ClientConn
	identities []*pb.ResponseHeader
}

func startCluster(dir, release string) (*cluster, error) {
	c := &cluster{Cluster: members.Cluster{Dir: dir}, release: release, addresses: map[route][]string{}}
	if err := c.start(); err != nil {
		c.stop()
		return nil, err
	}
	return c, nil
}

func (c *cluster) start() (err error) {
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return err
	}
	for number := range memberCount {
		member, err := members.New(c.Dir, fmt.Sprint("m", number), c.release)
		if err != nil {
			return err
		}
		member.Flags = []string{
			"--unsafe-no-fsync", "--watch-progress-notify-interval=200ms", fmt.Sprint("--election-timeout=", electionTimeout.Milliseconds()),
		}
		c.Append(member)
	}
	if err := c.StartAll(); err != nil {
		return err
	}
	for _, member := range c.Members() {
		status, err := member.Status()
		if err != nil {
			return err
		}
		address := strings.TrimPrefix(member.Client, "http://")
		conn, err := dial(address)
		if err != nil {
			return err
		}
		c.addresses[direct] = append(c.addresses[direct], address)
		c.conns, c.identities = append(c.conns, conn), append(c.identities, status.Header)
	}
	c.proxy, c.addresses[proxied], err = startHAProxy(c.Dir, c.addresses[direct])
	return err
}

func (c *cluster) stop() {
	for _, conn := range c.conns {
		conn.Close()
	}
	if c.proxy != nil {
		c.proxy.stop()
	}
	c.End()
}

func dial(address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	const redial = 100 * time.Millisecond
	return grpc.NewClient("passthrough:///"+address, append(options,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: redial, Multiplier: 1, MaxDelay: redial}, MinConnectTimeout: harness.Patience,
		}))...)
}

func (c *cluster) isEtcd() bool { return c.release != harness.Ours }

func (c *cluster) kv(member int) pb.KVClient { return pb.NewKVClient(c.conns[member%memberCount]) }

var unwatchedKey, unwrittenKey = []byte("unwatched"), []byte("unwritten")

// settle waits until each member has applied all acknowledged writes, and returns the revision.
func (c *cluster) settle(ctx context.Context) (revision int64, err error) {
	for member := 0; member < memberCount && err == nil; member++ {
		err = harness.Again(ctx, func(ctx context.Context) error {
			response, err := c.kv(member).Range(ctx, &pb.RangeRequest{Key: unwatchedKey})
			revision = response.GetHeader().GetRevision()
			return err
		})
	}
	return revision, err
}

// advance raises the revision without an event for any watcher.
func (c *cluster) advance(ctx context.Context) error {
	return harness.Again(ctx, func(ctx context.Context) error {
		_, err := c.kv(0).Put(ctx, &pb.PutRequest{Key: unwatchedKey})
		return err
	})
}

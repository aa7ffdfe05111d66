// This file changes the leader, and decides which streams may end because of it.

package streams

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type changeKind int

const (
	handover changeKind = iota
	stop
	kill
)

const (
	// grace is the time after the beginning of a change in which no stream may get `no leader`. etcd's followers name a dead leader
	// for an election timeout after its last heartbeat. A slow machine only makes a refusal arrive later.
	grace = electionTimeout - Stillness
	// drain is the time after which clients leave a member that stops. etcd would wait for them for a request timeout.
	drain = time.Second
)

// leaderChange is the change in one phase. The zero value has not begun.
type leaderChange struct {
	lock  sync.Mutex
	began time.Time
	kind  changeKind
	// leader is the member that has led before.
	leader int
	// mayRefuse is set for etcd's transfer of leadership, in which its members lack a leader for one round trip.
	mayRefuse bool
}

func (c *leaderChange) begin(kind changeKind, leader int, isEtcd bool) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.began, c.kind, c.leader, c.mayRefuse = time.Now(), kind, leader, kind != kill && isEtcd
}

func (c *leaderChange) hasBegun() bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	return !c.began.IsZero()
}

// hasDrained returns whether clients must leave a member.
func (c *leaderChange) hasDrained(member int) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.kind == stop && member == c.leader && time.Since(c.began) > drain
}

// explains returns whether a stream at a member may end now with this error.
func (c *leaderChange) explains(err error, member int) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	if errors.Is(err, rpctypes.ErrGRPCNoLeader) {
		return !c.began.IsZero() && (c.mayRefuse || time.Since(c.began) > grace)
	}
	return c.kind != handover && member == c.leader
}

// changeLeader has watchers at all members, writes and new streams during a change.
func changeLeader(l *load, kind changeKind) error {
	if err := l.startConfirmed(habits{}, habits{}, habits{}); err != nil {
		return err
	}
	old, err := l.cluster.Leader()
	if err != nil {
		return err
	}
	leader := slices.Index(l.cluster.Members(), old)
	var during sync.WaitGroup
	writes := l.drawWrites(60, 100)
	// A write that fails aborts the load.
	during.Go(func() { _ = l.writeAll(writes, 10*time.Millisecond) })
	for number, route := range routes {
		during.Go(func() { l.openStreams(route, (leader+1+number)%memberCount) })
	}
	time.Sleep(time.Duration(100+l.random.IntN(200)) * time.Millisecond)
	l.change.begin(kind, leader, l.cluster.isEtcd())
	switch kind {
	case handover:
		err = l.cluster.Lead(l.cluster.Members()[(leader+1+l.random.IntN(memberCount-1))%memberCount])
	case stop:
		err = old.Stop()
	case kill:
		old.Kill()
	}
	if err == nil {
		err = l.writeAll(l.drawWrites(20, 100), 0)
	}
	during.Wait()
	if err == nil && kind != handover {
		err = errors.Join(old.Restart(l.cluster.Initial()), old.AwaitReady())
	}
	return err
}

// openStreams opens one stream after the other at a follower, so that some begin during the election.
func (l *load) openStreams(route route, member int) {
	conn, err := dial(l.cluster.addresses[route][member])
	if err != nil {
		l.abort(err)
		return
	}
	defer conn.Close()
	for began := time.Now(); time.Since(began) < grace && sleep(l.ctx, 2*time.Millisecond); {
		if err := confirmWatcher(l.ctx, pb.NewWatchClient(conn)); err != nil && !l.change.explains(err, member) {
			l.keep(&record{name: fmt.Sprintf("a new stream %s at m%d", route, member), refusal: err})
			return
		}
	}
}

func confirmWatcher(ctx context.Context, client pb.WatchClient) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	stream, err := client.Watch(ctx)
	if err != nil {
		return err
	}
	// If this fails, Recv returns the status.
	_ = stream.Send(creation(&pb.WatchCreateRequest{Key: unwrittenKey}))
	response, err := stream.Recv()
	if err == nil && (!response.Created || response.Canceled) {
		return fmt.Errorf("no confirmation: %v", response)
	}
	return err
}

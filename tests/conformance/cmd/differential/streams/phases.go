// This file draws the clients and the writes of each phase.

package streams

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each phase has fewer than 1,000 writes. In a longer replay, etcd's header is ahead of the events.
var phases = []struct {
	name string
	play func(*load) error
}{
	{"bursts", bursts},
	{"paused bursts", pausedBursts},
	{"reads", reads},
	{"lag", lag},
	{"replays", replays},
	{"handover", func(l *load) error { return changeLeader(l, handover) }},
	{"stop", func(l *load) error { return changeLeader(l, stop) }},
	{"kill", func(l *load) error { return changeLeader(l, kill) }},
}

const (
	watchersPerStream = 3
	// liveBurst is the number of writes whose responses fit into the queue of etcd's stream, next to one for progress.
	liveBurst = (128 - 1) / watchersPerStream
)

// userAgents precede that of Go's library.
var userAgents = []string{"", "grpc-node-js/1.12.2", "grpc-java-netty/1.70.0", "grpc-python/1.70.0"}

// bursts has live watchers that read at once.
func bursts(l *load) error {
	return l.liveBursts(habits{live: true}, 6, 10)
}

// pausedBursts has live watchers that read after each burst, which exceeds their window.
func pausedBursts(l *load) error {
	return l.liveBursts(habits{live: true, pauses: true}, 2, 2_000)
}

func (l *load) liveBursts(h habits, count, valueSize int) error {
	if err := l.startConfirmed(h, h, h); err != nil {
		return err
	}
	for range count {
		revision, err := l.burstInPause(liveBurst, valueSize)
		if err != nil {
			return err
		}
		// A single request must get an answer.
		for _, c := range l.clients {
			select {
			case c.progressDue <- struct{}{}:
			case <-l.ctx.Done():
			}
		}
		if err := l.awaitRevision(revision); err != nil {
			return err
		}
	}
	return nil
}

// burstInPause makes concurrent writes during a pause. It returns a revision after them, which only progress can report.
func (l *load) burstInPause(count, valueSize int) (int64, error) {
	l.pause.Lock()
	defer l.pause.Unlock()
	if err := l.writeAll(l.drawWrites(count, valueSize), 0); err != nil {
		return 0, err
	}
	if err := l.cluster.advance(l.ctx); err != nil {
		return 0, err
	}
	return l.cluster.settle(l.ctx)
}

// lag has watchers that fall behind in a pause, and catch up during further writes.
func lag(l *load) error {
	err := l.startConfirmed(habits{pauses: true}, habits{pauses: true, breaks: l.drawBreaks(150)}, habits{pauses: true, cancels: true},
		habits{cancels: true}, habits{breaks: l.drawBreaks(20)})
	if err != nil {
		return err
	}
	if _, err := l.burstInPause(250, 5_000); err != nil {
		return err
	}
	return l.writeAll(l.drawWrites(100, 10), 5*time.Millisecond)
}

// replays has watchers that begin 2.5 MB in the past, during further writes. Most links break.
func replays(l *load) error {
	if err := l.writeAll(l.drawWrites(100, 20_000), 0); err != nil {
		return err
	}
	l.start(habits{}, habits{cancels: true}, habits{breaks: l.drawBreaks(2)}, habits{breaks: l.drawBreaks(4)})
	return l.writeAll(l.drawWrites(50, 10), 10*time.Millisecond)
}

func (l *load) drawBreaks(most int) []int {
	return []int{1 + l.random.IntN(most), 1 + l.random.IntN(most), 1 + l.random.IntN(most)}
}

// start begins one client on each route for each of the habits. They take the members in turn.
func (l *load) start(all ...habits) {
	first := l.random.IntN(memberCount * len(userAgents))
	for number, h := range all {
		for _, route := range routes {
			c := &client{
				habits: h, load: l, route: route, member: (first + number) % memberCount,
				userAgent: userAgents[(first+len(l.clients))%len(userAgents)], watchers: l.drawWatchers(h), progressDue: make(chan struct{}),
			}
			c.name = fmt.Sprintf("client %d (%s, user agent %q)", number, route, c.userAgent)
			l.clients = append(l.clients, c)
			l.tasks.Go(c.run)
		}
	}
}

func (l *load) startConfirmed(all ...habits) error {
	l.start(all...)
	return l.await("its confirmations", func(c *client) bool { return c.isConfirmed.Load() })
}

// drawWatchers returns one watcher of all keys, and others of one group each.
func (l *load) drawWatchers(h habits) (watchers []*pb.WatchCreateRequest) {
	oneIn := func(n int) bool { return l.random.IntN(n) == 0 }
	for number := range int64(watchersPerStream) {
		watcher := &pb.WatchCreateRequest{
			WatchId: number + 1, Key: []byte(l.prefix), StartRevision: l.base + 1,
			PrevKv: oneIn(3), Fragment: oneIn(3), ProgressNotify: oneIn(2) && !h.live,
		}
		if number > 0 {
			watcher.Key = fmt.Append(watcher.Key, l.random.IntN(groups))
			if oneIn(3) {
				watcher.Filters = append(watcher.Filters, pb.WatchCreateRequest_FilterType(l.random.IntN(2)))
			}
		}
		watcher.RangeEnd = []byte(clientv3.GetPrefixRangeEnd(string(watcher.Key)))
		watchers = append(watchers, watcher)
	}
	return watchers
}

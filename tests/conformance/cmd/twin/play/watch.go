package play

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
)

// watcher follows a prefix until the end of the play. After an error, it continues behind its last event.
type watcher struct {
	client *client
	prefix string

	mu sync.Mutex
	// next is the first revision that it has not seen.
	next    int64
	events  []write
	skipped []gap
}

// gap has the revisions that a compaction has removed before their delivery, and the time at which the watcher has learnt that.
type gap struct {
	first, last int64
	time        time.Duration
}

func (g gap) has(w write) bool { return g.first <= w.revision && w.revision <= g.last }

// watch starts a watcher at the first revision. Only puts of single keys may change the prefix.
func (c *client) watch(prefix string) *watcher {
	w := &watcher{client: c, prefix: prefix, next: 1}
	c.play.watchers = append(c.play.watchers, w)
	lose := c.mustLast("keep the watch")
	go func() {
		for {
			var cause error
			ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
			go func() {
				// Like kube-apiserver. A member need not answer.
				for pause(ctx, time.Second) {
					_ = c.RequestProgress(ctx)
				}
			}()
			for response := range c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(w.position())) {
				w.take(response)
				cause = response.Err()
			}
			cancel()
			// The learners of both twins refuse watches. It is chance whether a client meets one before the day ends.
			mayBeLearner := c.play.day.Hit(day.Replace) != "" && strings.Contains(c.play.day.Destroyed(), c.at)
			meetsLearner := mayBeLearner && strings.Contains(fmt.Sprint(cause), "rpc not supported for learner")
			if !mayEndWatch(cause) && !meetsLearner {
				lose(cmp.Or(cause, errors.New("the member has cancelled it")))
			}
			time.Sleep(200 * time.Millisecond)
		}
	}()
	return w
}

// mayEndWatch returns whether a correct client expects this end of a watch. The refusal of a token comes as a text.
func mayEndWatch(err error) bool {
	return harness.Transient(err) || errors.Is(err, rpctypes.ErrCompacted) || strings.Contains(fmt.Sprint(err), rpctypes.ErrInvalidAuthToken.Error())
}

func (w *watcher) take(response clientv3.WatchResponse) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.client.play
	if response.IsProgressNotify() {
		w.next = max(w.next, response.Header.Revision+1)
	}
	for _, e := range response.Events {
		if e.Kv.ModRevision < w.next {
			p.breach(record.CompleteWatches, w.client.at, fmt.Errorf("the event of %s follows the progress to %d", writeOf(e.Kv), w.next-1))
		}
		w.events, w.next = append(w.events, w.client.checkEvent(w.prefix, e)), e.Kv.ModRevision+1
	}
	if response.CompactRevision > 0 && p.ledger.compactionsFrom(response.CompactRevision) == 0 {
		p.breach(record.KeptHistory, w.client.at, fmt.Errorf("a watch of %s ends for a compaction at %d", w.prefix, response.CompactRevision))
	}
	if response.CompactRevision > w.next {
		w.skipped = append(w.skipped, gap{w.next, response.CompactRevision - 1, p.now()})
		w.next = response.CompactRevision
	}
}

// checkEvent returns the write of an event, which must be a put below the prefix.
func (c *client) checkEvent(prefix string, e *mvccpb.Event) write {
	w := writeOf(e.Kv)
	if e.Type != mvccpb.PUT || !strings.HasPrefix(w.key, prefix) {
		c.play.breach(record.RightAnswers, c.at, fmt.Errorf("a watch of %s has a %s of %s", prefix, e.Type, w))
	}
	c.play.blame(c.at, c.play.ledger.checkValues(w))
	return w
}

func (w *watcher) position() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.next
}

// await waits until the watcher has passed a revision.
func (w *watcher) await(ctx context.Context, revision int64) error {
	for w.position() <= revision {
		if !pause(ctx, 20*time.Millisecond) {
			return fmt.Errorf("the watcher of %s is at revision %d of %d", w.prefix, w.position()-1, revision)
		}
	}
	return nil
}

// check returns an error unless the watcher has seen each write that it has passed, once and in order.
func (w *watcher) check(acknowledged []entry) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen := map[write]bool{}
	for i, e := range w.events {
		if i > 0 && e.revision <= w.events[i-1].revision {
			return fmt.Errorf("the event of %s follows that of %s", e, w.events[i-1])
		}
		seen[e] = true
	}
	for _, expected := range acknowledged {
		has := func(g gap) bool { return g.has(expected.write) }
		if expected.revision < w.next && !seen[expected.write] && !slices.ContainsFunc(w.skipped, has) {
			return fmt.Errorf("the watcher has passed the acknowledged write of %s without its event", expected)
		}
	}
	return nil
}

// checkGaps returns an error if a compaction has removed an event that was long overdue.
func (w *watcher) checkGaps(acknowledged []entry) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.skipped {
		for _, e := range acknowledged {
			if g.has(e.write) && g.time-e.To > 2*timeout {
				return fmt.Errorf("the event of %s was due for %s", e.write, g.time-e.To)
			}
		}
	}
	return nil
}

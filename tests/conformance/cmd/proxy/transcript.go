package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// transcript is a watch stream with everything that it has received. It leaves out what depends on timing: the grouping of
// events, the order of different watchers, and progress. It checks the promises of progress instead.
type transcript struct {
	stream pb.Watch_WatchClient

	mu sync.Mutex
	// replies are the responses to creations and cancellations.
	replies []string
	// lines are the events and the end of each watcher, by the number of its confirmation.
	lines map[int][]string
	// live are the watchers by id.
	live map[int64]*watcher
	// last is the id in the last confirmation, or -1.
	last int64
	// progress is the last answer to a progress request, newest the revision of the newest event.
	progress, newest int64
	// broken is a broken promise, ended the end of the stream.
	broken, ended error
}

type watcher struct {
	number int
	// promised is the last progress since the confirmation.
	promised int64
}

func newTranscript(ctx context.Context, connection *grpc.ClientConn) (*transcript, error) {
	stream, err := pb.NewWatchClient(connection).Watch(ctx, grpc.WaitForReady(true))
	if err != nil {
		return nil, err
	}
	t := &transcript{stream: stream, lines: map[int][]string{}, live: map[int64]*watcher{}}
	go func() {
		for {
			response, err := stream.Recv()
			t.mu.Lock()
			if t.ended = err; err == nil {
				t.broken = errors.Join(t.broken, t.record(response))
			}
			t.mu.Unlock()
			if err != nil {
				return
			}
		}
	}()
	return t, nil
}

func (t *transcript) record(r *pb.WatchResponse) error {
	w, revision := t.live[r.WatchId], r.Header.Revision
	switch {
	case r.Created:
		t.last = r.WatchId
		if !r.Canceled {
			t.live[r.WatchId] = &watcher{number: len(t.replies)}
		}
		t.replies = append(t.replies, fmt.Sprintf("created %d at %d %q", r.WatchId, revision, r.CancelReason))
	case r.Canceled && r.CompactRevision == 0:
		delete(t.live, r.WatchId)
		t.replies = append(t.replies, fmt.Sprintf("canceled %d", r.WatchId))
	case r.WatchId == -1:
		if revision < max(t.newest, t.progress) {
			return fmt.Errorf("progress %d follows event %d and progress %d", revision, t.newest, t.progress)
		}
		t.progress = revision
		for _, w := range t.live {
			w.promised = revision
		}
	case w == nil:
		return fmt.Errorf("a response for no watcher: %v", r)
	case r.Canceled:
		delete(t.live, r.WatchId)
		t.lines[w.number] = append(t.lines[w.number], fmt.Sprintf("compacted %d", r.CompactRevision))
	}
	for _, event := range r.Events {
		if event.Kv.ModRevision <= w.promised {
			return fmt.Errorf("event %d follows progress %d", event.Kv.ModRevision, w.promised)
		}
		t.newest = max(t.newest, event.Kv.ModRevision)
		t.lines[w.number] = append(t.lines[w.number], event.String())
	}
	return nil
}

// check returns an error if the stream has failed, or else that of a condition.
func (t *transcript) check(condition func() error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := errors.Join(t.broken, t.ended); err != nil {
		return fatal{err}
	}
	return condition()
}

// ask sends a creation or a cancellation, and waits for the reply.
func (t *transcript) ask(request *pb.WatchRequest) error {
	t.mu.Lock()
	before := len(t.replies)
	t.mu.Unlock()
	if err := t.stream.Send(request); err != nil {
		return err
	}
	return await(func() error {
		return t.check(func() error { return unless(len(t.replies) > before, "no reply to %v", request) })
	})
}

func (t *transcript) requestProgress() error {
	return t.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
}

// reach requests progress until all watchers have received the events up to a revision.
func (t *transcript) reach(revision int64) error {
	return await(func() error {
		err := t.check(func() error {
			for id, w := range t.live {
				if w.promised < revision {
					return fmt.Errorf("watcher %d has progress %d, %d expected", id, w.promised, revision)
				}
			}
			return nil
		})
		if err != nil {
			// The next check reports the end of the stream.
			_ = t.requestProgress()
		}
		return err
	})
}

// awaitEnd waits for the end of the newest watcher, and returns its id.
func (t *transcript) awaitEnd() (id int64, err error) {
	err = await(func() error {
		return t.check(func() error {
			id = t.last
			return unless(t.live[id] == nil, "watcher %d has not ended", id)
		})
	})
	return id, err
}

// ids returns the ids of the live watchers in ascending order.
func (t *transcript) ids() []int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.live))
}

// differs returns the first difference from the transcript of the member.
func (t *transcript) differs(member *transcript) error {
	return t.check(func() error {
		return member.check(func() error {
			err := same("replies", member.replies, t.replies)
			for number := 0; err == nil && number < len(t.replies); number++ {
				err = same("watcher "+t.replies[number], member.lines[number], t.lines[number])
			}
			return err
		})
	})
}

func same(what string, member, proxy []string) error {
	at := 0
	for at < min(len(member), len(proxy)) && member[at] == proxy[at] {
		at++
	}
	return unless(slices.Equal(member, proxy), "%s, line %d: the member has %.300q, the proxy %.300q",
		what, at, member[at:min(at+1, len(member))], proxy[at:min(at+1, len(proxy))])
}

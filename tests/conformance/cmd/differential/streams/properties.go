// This file checks the responses of streams against the events of the writes.

package streams

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

type property string

const (
	accepted       property = "a follower accepts streams when the leader changes"
	identified     property = "a header names the cluster, the member and a term"
	confirmed      property = "responses lie between the confirmation and the cancellation of their watcher"
	complete       property = "a watcher gets each event once and in order"
	fragmented     property = "fragments are requested, adjacent, and have equal revisions"
	headerCovers   property = "a header is not behind its events"
	headerNotAhead property = "a header is not ahead of events that its watcher has yet to get"
	headersRise    property = "the revision and the term of a watcher do not go back"
	liveOrder      property = "live watchers of one stream get events in the order of revisions"
	liveHeader     property = "the header of live events has the revision of the last one"
	liveStart      property = "a live watcher is confirmed with the revision of the store"
	progressAsked  property = "progress is sent only on request"
	progressFresh  property = "progress is not behind a read before its request"
)

// record is what a client has sent and received on one stream.
type record struct {
	name string
	// identity is a header of the member.
	identity *pb.ResponseHeader
	// refusal is the error of a stream that the member should have accepted.
	refusal error
	live    bool
	// mayOmitPrevious is set for etcd, which can omit previous pairs while it creates or cancels a watcher.
	mayOmitPrevious bool
	// watchers have their start revision, also if the request has omitted it.
	watchers []*pb.WatchCreateRequest
	// canceled is the id of the watcher that the client has canceled, or 0.
	canceled int64
	// requested has the member's revision before each progress request, or 0 if the member did not answer.
	requested []int64
	responses []*pb.WatchResponse
}

// violations has the descriptions of all cases by property.
type violations map[property][]string

// check returns the first violation of each property.
func check(records []*record, events []*mvccpb.Event) error {
	found := violations{}
	for _, r := range records {
		r.check(events, found)
	}
	if len(found) == 0 {
		return nil
	}
	text := "violated properties"
	for _, p := range slices.Sorted(maps.Keys(found)) {
		text += fmt.Sprintf("\n      %s (%d times)\n        %s", p, len(found[p]), found[p][0])
	}
	return errors.New(text)
}

// streamCheck is the state of a stream after some of its responses.
type streamCheck struct {
	*record
	found  violations
	states map[int64]*watcherState
	// position is that of the current response.
	position int
	// newest is the highest revision of an event.
	newest   int64
	answered int
}

type watcherState struct {
	*pb.WatchCreateRequest
	isOpen bool
	// due has the events that the watcher has yet to get.
	due      []*mvccpb.Event
	revision int64
	term     uint64
}

func (r *record) check(events []*mvccpb.Event, found violations) {
	s := &streamCheck{record: r, found: found, states: map[int64]*watcherState{}}
	s.require(r.refusal == nil, accepted, "%v", r.refusal)
	for _, watcher := range r.watchers {
		s.states[watcher.WatchId] = &watcherState{
			WatchCreateRequest: watcher, due: eventsFor(watcher, events), revision: watcher.StartRevision - 1,
		}
	}
	for s.position = range r.responses {
		s.checkResponse(r.responses[s.position])
	}
}

func eventsFor(watcher *pb.WatchCreateRequest, events []*mvccpb.Event) (selected []*mvccpb.Event) {
	for _, event := range events {
		filter := pb.WatchCreateRequest_NOPUT
		if event.Type == mvccpb.Event_DELETE {
			filter = pb.WatchCreateRequest_NODELETE
		}
		if !bytes.HasPrefix(event.Kv.Key, watcher.Key) || event.Kv.ModRevision < watcher.StartRevision || slices.Contains(watcher.Filters, filter) {
			continue
		}
		if !watcher.PrevKv {
			event = withoutPrevious(event)
		}
		selected = append(selected, event)
	}
	return selected
}

func describe(event *mvccpb.Event) string {
	if event == nil {
		return "no event"
	}
	pair := func(kv *mvccpb.KeyValue) string {
		return fmt.Sprintf("{%q = %.8q, %d bytes, revision %d, created at %d, version %d}",
			kv.GetKey(), kv.GetValue(), len(kv.GetValue()), kv.GetModRevision(), kv.GetCreateRevision(), kv.GetVersion())
	}
	return fmt.Sprint(event.Type, " ", pair(event.Kv), " after ", pair(event.PrevKv))
}

func withoutPrevious(event *mvccpb.Event) *mvccpb.Event {
	return &mvccpb.Event{Type: event.Type, Kv: event.Kv}
}

func (s *streamCheck) require(holds bool, p property, format string, args ...any) bool {
	if !holds {
		s.found[p] = append(s.found[p], fmt.Sprintf("%s, response %d: %s", s.name, s.position, fmt.Sprintf(format, args...)))
	}
	return holds
}

func (s *streamCheck) checkResponse(response *pb.WatchResponse) {
	header, id := response.Header, response.WatchId
	isNamed := header.GetClusterId() == s.identity.ClusterId && header.GetMemberId() == s.identity.MemberId && header.GetRaftTerm() > 0
	if !s.require(isNamed, identified, "header {%v}", header) {
		return
	}
	if id == wholeStream {
		s.checkProgress(header)
		return
	}
	w := s.states[id]
	if !s.require(w != nil && w.isOpen != response.Created, confirmed, "watcher %d", id) {
		return
	}
	switch {
	case response.Created:
		w.isOpen = true
		s.require(!s.live || header.Revision >= w.revision, liveStart, "header %d after revision %d", header.Revision, w.revision)
	case response.Canceled:
		delete(s.states, id)
	case response.Fragment:
		s.checkEvents(w, response)
		s.checkFragment(w, header)
	case len(response.Events) > 0:
		s.checkEvents(w, response)
		s.checkHeader(w, header)
	default:
		s.require(w.ProgressNotify, progressAsked, "notification for watcher %d", id)
		s.checkHeader(w, header)
	}
}

// checkProgress relates the nth answer to the nth request. If etcd has dropped requests, the answer is only newer.
func (s *streamCheck) checkProgress(header *pb.ResponseHeader) {
	if s.require(s.answered < len(s.requested), progressAsked, "more answers than %d requests", len(s.requested)) {
		read := s.requested[s.answered]
		s.require(header.Revision >= read, progressFresh, "progress %d after a read at %d", header.Revision, read)
	}
	s.answered++
	for id, w := range s.states {
		// etcd removes a watcher before it confirms the cancellation.
		if id != s.canceled {
			s.checkHeader(w, header)
		}
	}
}

func (s *streamCheck) checkEvents(w *watcherState, response *pb.WatchResponse) {
	header := response.Header.Revision
	var revision int64
	for _, event := range response.Events {
		revision = event.Kv.GetModRevision()
		var due *mvccpb.Event
		if len(w.due) > 0 {
			due, w.due = w.due[0], w.due[1:]
			if s.mayOmitPrevious && event.PrevKv == nil {
				due = withoutPrevious(due)
			}
		}
		s.require(proto.Equal(event, due), complete, "watcher %d gets %s instead of %s", w.WatchId, describe(event), describe(due))
		s.require(!s.live || revision >= s.newest, liveOrder, "revision %d after %d", revision, s.newest)
		s.newest = max(s.newest, revision)
	}
	s.require(header >= revision, headerCovers, "header %d with an event at %d", header, revision)
	s.require(!s.live || header <= revision, liveHeader, "header %d with events up to %d", header, revision)
}

func (s *streamCheck) checkFragment(w *watcherState, header *pb.ResponseHeader) {
	s.require(w.Fragment, fragmented, "fragment for watcher %d", w.WatchId)
	if rest := s.responses[s.position+1:]; len(rest) > 0 {
		id, revision := rest[0].WatchId, rest[0].Header.GetRevision()
		s.require(id == w.WatchId && revision == header.Revision, fragmented,
			"header %d of watcher %d follows header %d of watcher %d", revision, id, header.Revision, w.WatchId)
	}
}

// checkHeader checks a header after which a client may resume the watcher.
func (s *streamCheck) checkHeader(w *watcherState, header *pb.ResponseHeader) {
	if len(w.due) > 0 {
		next := w.due[0].Kv.ModRevision
		s.require(header.Revision < next, headerNotAhead, "header %d, but watcher %d lacks revision %d", header.Revision, w.WatchId, next)
	}
	s.require(header.Revision >= w.revision && header.RaftTerm >= w.term, headersRise,
		"watcher %d gets revision %d in term %d after %d in term %d", w.WatchId, header.Revision, header.RaftTerm, w.revision, w.term)
	w.revision, w.term = header.Revision, header.RaftTerm
}

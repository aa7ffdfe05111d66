//! The queued responses of a watch stream. Their events are already encoded, and are joined or split without decoding.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint, encoded_len_varint, key_len};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::mvccpb::Event;
use stanchion_member::flows::Usage;
use stanchion_member::{Encoded, WATCH_STREAM_CAPACITY};
use tonic::Status;

use crate::connection::transfers::COUNTED;
use crate::flows::{Flows, LARGE, Requester};

/// Field number of the events in a response.
const EVENTS_FIELD: u32 = 11;
/// Size from which an event is not copied, in bytes. The responses of all watchers share its memory.
const SHARED_BYTES: usize = 4 * 1024;
/// The same while the memory for transfers is used up. The handles of a smaller event would exceed its copy.
const SHARED_BYTES_MIN: usize = 2 * size_of::<Bytes>();
/// Lag in revisions from which consecutive responses of a watcher are joined. etcd joins them when its queue is full.
const JOINING_LAG: i64 = WATCH_STREAM_CAPACITY as i64;
/// Lag in revisions from which events pass those of other watchers to be joined. It exceeds a full window of writes.
const PASSING_LAG: i64 = 2048;

/// Output of a watch stream, sent in order.
pub(super) enum Item {
    Response(pb::WatchResponse),
    Events(Parts),
    /// Ends the stream.
    End(Status),
}

/// Events for a watcher, to be sent in one or more responses.
pub(super) struct Parts {
    pub(super) header: pb::ResponseHeader,
    pub(super) id: i64,
    pub(super) events: Vec<Bytes>,
    /// The events of the next response.
    pub(super) next: Range<usize>,
    /// The events of each later response.
    later: VecDeque<Range<usize>>,
    pub(super) pace: Pace,
}

/// The wait that precedes a response with events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// A large response waits for a processor.
    InTurn,
    /// More events of the watcher are queued. The response takes a round of the event loop, and writers wait meanwhile.
    Lagging,
    /// The response follows its confirmation without a wait.
    Immediate,
}

/// Marks the watchers with several small responses as lagging, and joins those responses if they are far behind the revision
/// `current`. No event passes a response of another kind.
pub(super) fn joined(items: VecDeque<Item>, current: i64) -> VecDeque<Item> {
    let first = items.iter().find_map(|item| match item {
        Item::Events(parts) if parts.can_join() => Some(parts.header.revision),
        _ => None,
    });
    let lag = first.map_or(0, |first| current - first);
    let (mut joined, mut first_of) = (VecDeque::new(), HashMap::new());
    for item in items {
        match item {
            Item::Events(parts) if parts.can_join() => {
                let first = *first_of.entry(parts.id).or_insert(joined.len());
                if let Some(Item::Events(first)) = joined.get_mut(first) {
                    first.pace = Pace::Lagging;
                }
                let earlier = match lag {
                    PASSING_LAG.. => joined.get_mut(first),
                    JOINING_LAG.. if first < joined.len() => joined.back_mut(),
                    _ => None,
                };
                match earlier {
                    Some(Item::Events(earlier)) if earlier.id == parts.id => earlier.append(parts),
                    _ => joined.push_back(Item::Events(parts)),
                }
            }
            item => {
                first_of.clear();
                joined.push_back(item);
            }
        }
    }
    joined
}

/// A response, and the events for later ones if there are any.
pub(super) type Cut = (Encoded<pb::WatchResponse>, Option<Parts>);

impl Parts {
    /// Without `fragments`, one response contains all events.
    pub(super) fn new(
        header: pb::ResponseHeader,
        id: i64,
        events: Vec<Bytes>,
        fragments: Vec<Range<usize>>,
    ) -> Parts {
        let mut later = VecDeque::from(fragments);
        let next = later.pop_front().unwrap_or(0..events.len());
        Parts { header, id, events, next, later, pace: Pace::InTurn }
    }

    /// Size of the events of the next response, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.events[self.next.clone()].iter().map(Bytes::len).sum()
    }

    /// Whether these are the events of one write. Scans of history give larger responses, and wait for a processor.
    fn can_join(&self) -> bool {
        let limit = if self.events.len() == 1 { LARGE } else { COUNTED };
        self.pace != Pace::Immediate && self.later.is_empty() && self.bytes() < limit
    }

    /// Adds the events of the following response. Neither has later fragments.
    fn append(&mut self, following: Parts) {
        self.events.extend_from_slice(&following.events[following.next]);
        (self.header, self.next.end) = (following.header, self.events.len());
    }

    /// Cuts off the next response, and counts its traffic and its memory.
    pub(super) fn cut_counted(self, flows: &Flows, requester: &Requester) -> Cut {
        let events = self.next.len() as u64;
        let (response, rest) =
            self.cut(if flows.transfers.is_used_up() { SHARED_BYTES_MIN } else { SHARED_BYTES });
        flows.count(
            &requester.flow,
            &Usage { events, sent_bytes: response.encoded_len() as u64, ..Usage::default() },
        );
        (flows.transfers.until_sent(&requester.origin, response), rest)
    }

    /// Cuts off the next response.
    fn cut(mut self, shared_bytes: usize) -> Cut {
        let following = self.later.pop_front();
        let head = pb::WatchResponse {
            header: Some(self.header),
            watch_id: self.id,
            fragment: following.is_some(),
            ..Default::default()
        };
        let response = assemble(&head, &self.events[self.next.clone()], shared_bytes);
        (response, following.map(|next| Parts { next, ..self }))
    }
}

/// Returns the revision of an encoded event.
pub(super) fn revision_of(event: &Bytes) -> Option<i64> {
    Some(Event::decode(event.clone()).ok()?.kv?.mod_revision)
}

/// Returns the key of an encoded event. Its pair follows an optional type, and begins with the key.
pub(super) fn key_of(event: &[u8]) -> Option<&[u8]> {
    let field = |tag: u8, bytes| {
        let mut bytes = <[u8]>::strip_prefix(bytes, &[tag])?;
        let len = decode_varint(&mut bytes).ok()?;
        bytes.get(..usize::try_from(len).ok()?)
    };
    field(0x0a, field(0x12, event.strip_prefix(&[0x08, 1]).unwrap_or(event))?)
}

fn field_len(event: &Bytes) -> usize {
    key_len(EVENTS_FIELD) + encoded_len_varint(event.len() as u64) + event.len()
}

/// Encodes `head` with the given events, which are already encoded. It copies those below `shared_bytes`.
fn assemble(head: &pb::WatchResponse, events: &[Bytes], shared_bytes: usize) -> Encoded<pb::WatchResponse> {
    let is_shared = |event: &Bytes| event.len() >= shared_bytes;
    let copied = |event: &Bytes| field_len(event) - if is_shared(event) { event.len() } else { 0 };
    let mut out = BytesMut::with_capacity(head.encoded_len() + events.iter().map(copied).sum::<usize>());
    head.encode_raw(&mut out);
    let mut parts = Vec::new();
    for event in events {
        encode_key(EVENTS_FIELD, WireType::LengthDelimited, &mut out);
        encode_varint(event.len() as u64, &mut out);
        if is_shared(event) {
            parts.extend([out.split().freeze(), event.clone()]);
        } else {
            out.put_slice(event);
        }
    }
    if parts.is_empty() {
        return Encoded::from_bytes(out.freeze());
    }
    parts.push(out.freeze());
    Encoded::from_parts(Bytes::new(), parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stanchion_api::mvccpb::KeyValue;

    fn events(sizes: &[usize]) -> Vec<Bytes> {
        let event = |&size: &usize| {
            let kv = KeyValue { key: "k".into(), value: vec![1; size].into(), ..Default::default() };
            Event { kv: Some(kv), ..Default::default() }.encode_to_vec().into()
        };
        sizes.iter().map(event).collect()
    }

    #[test]
    fn the_key_of_an_event_is_found_without_decoding() {
        let deletion =
            Event { r#type: 1, kv: Some(KeyValue { key: "d".into(), ..Default::default() }), prev_kv: None };
        assert_eq!(key_of(&events(&[300])[0]), Some(&b"k"[..]));
        assert_eq!(key_of(&deletion.encode_to_vec()), Some(&b"d"[..]));
        assert_eq!(key_of(b"\x12\x05\x0a"), None);
    }

    #[test]
    fn assembled_bytes_are_the_message() {
        let head = pb::WatchResponse {
            watch_id: 3,
            fragment: true,
            header: Some(Default::default()),
            ..Default::default()
        };
        for sizes in [&[1, 2][..], &[SHARED_BYTES], &[1, SHARED_BYTES, 2, 3, 9000, 9000]] {
            let given = events(sizes);
            let response = assemble(&head, &given, SHARED_BYTES);
            let shared = response.parts().filter(|part| given.contains(part)).count();
            assert_eq!(shared, sizes.iter().filter(|size| **size >= SHARED_BYTES).count());
            let read = response.decode().unwrap();
            let read_events: Vec<Bytes> =
                read.events.iter().map(|event| event.encode_to_vec().into()).collect();
            assert_eq!(read_events, given);
            assert_eq!(pb::WatchResponse { events: vec![], ..read }, head);
        }
    }

    #[test]
    fn events_are_joined_by_their_lag_and_pass_no_other_response() {
        let of = |id, revision, size| {
            let header = pb::ResponseHeader { revision, ..Default::default() };
            Item::Events(Parts::new(header, id, events(&[size]), Vec::new()))
        };
        for (lag, expected) in [
            (JOINING_LAG - 1, &[(1, 1, 1), (1, 2, 1), (2, 2, 1), (1, 3, 1)][..]),
            (JOINING_LAG, &[(1, 2, 2), (2, 2, 1), (1, 3, 1)]),
            (PASSING_LAG, &[(1, 3, 3), (2, 2, 1)]),
        ] {
            let small = [of(1, 1, 1), of(1, 2, 1), of(2, 2, 1), of(1, 3, 1)];
            let progress = Item::Response(pb::WatchResponse::default());
            let items = small.into_iter().chain([progress, of(2, 4, 1), of(2, 5, LARGE), of(2, 6, 1)]);
            let described = joined(items.collect(), 1 + lag).into_iter().map(|item| match item {
                Item::Events(parts) => (parts.id, parts.header.revision, parts.next.len()),
                _ => (0, 0, 0),
            });
            assert_eq!(
                Vec::from_iter(described),
                [expected, &[(0, 0, 0), (2, 4, 1), (2, 5, 1), (2, 6, 1)]].concat()
            );
        }
    }

    #[test]
    fn fragments_are_sent_in_order_and_the_last_one_is_marked() {
        let given = events(&[1, 2, 3]);
        let mut rest = Some(Parts::new(Default::default(), 7, given, vec![0..2, 2..3]));
        let mut sent = Vec::new();
        while let Some(parts) = rest {
            let (response, following) = parts.cut(SHARED_BYTES);
            let response = response.decode().unwrap();
            sent.push((response.watch_id, response.events.len(), response.fragment));
            rest = following;
        }
        assert_eq!(sent, [(7, 2, true), (7, 1, false)]);
    }
}

//! Finds the key ranges that a part of the log does not change.

use std::collections::BTreeSet;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_mvcc::{KeyRange, LeaseKey, RangeEnd};
use stanchion_wal::Entry;

/// The keys from `start` to before `end`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl Span {
    fn of_request(key: &[u8], range_end: &[u8]) -> Span {
        let end = match KeyRange::from_request(key, range_end).end {
            RangeEnd::Single => Some([key, &[0]].concat()),
            RangeEnd::Before(end) => Some(end.max(key).to_vec()),
            RangeEnd::Unbounded => None,
        };
        Span { start: key.to_vec(), end }
    }

    pub(super) fn range(&self) -> KeyRange<'_> {
        KeyRange {
            start: &self.start,
            end: self.end.as_deref().map_or(RangeEnd::Unbounded, RangeEnd::Before),
        }
    }
}

/// The ranges in which no key appears or disappears from before the first of the `entries` until the revision `compacted`.
/// `leased` are the keys with a lease at the beginning. Returns `None` unless the entries contain the request for that compaction.
pub(super) fn untouched(entries: &[Entry], leased: &[LeaseKey], compacted: i64) -> Option<Vec<Span>> {
    let mut touched: BTreeSet<Span> = leased.iter().map(|it| Span::of_request(&it.key, &[])).collect();
    let mut is_covered = false;
    for entry in entries.iter().map(stanchion_raft::Entry::from) {
        if entry.is_conf_change() || entry.data.is_empty() {
            continue;
        }
        let request = match RaftRequest::parse(entry.data).ok()?.request {
            Some((RequestKind::Put, body)) => Request::RequestPut(pb::PutRequest::decode(body).ok()?),
            Some((RequestKind::DeleteRange, body)) => {
                Request::RequestDeleteRange(pb::DeleteRangeRequest::decode(body).ok()?)
            }
            Some((RequestKind::Txn, body)) => Request::RequestTxn(pb::TxnRequest::decode(body).ok()?),
            Some((RequestKind::Compaction, body)) => {
                // Later entries count too, because this request may have come too early.
                is_covered |= pb::CompactionRequest::decode(body).ok()?.revision == compacted;
                continue;
            }
            _ => continue,
        };
        add_writes(&request, &mut touched);
    }
    is_covered.then(|| gaps(touched))
}

/// Adds the keys that a request may write. The decoder limits the depth of a transaction.
fn add_writes(request: &Request, touched: &mut BTreeSet<Span>) {
    match request {
        Request::RequestRange(_) => {}
        Request::RequestPut(put) => _ = touched.insert(Span::of_request(&put.key, &[])),
        Request::RequestDeleteRange(delete) => {
            _ = touched.insert(Span::of_request(&delete.key, &delete.range_end))
        }
        Request::RequestTxn(txn) => {
            let nested = txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref());
            nested.for_each(|request| add_writes(request, touched));
        }
    }
}

fn gaps(touched: BTreeSet<Span>) -> Vec<Span> {
    let (mut gaps, mut start) = (Vec::new(), Vec::new());
    for span in touched {
        if start < span.start {
            gaps.push(Span { start: start.clone(), end: Some(span.start) });
        }
        let Some(end) = span.end else { return gaps };
        start = start.max(end);
    }
    gaps.push(Span { start, end: None });
    gaps
}

#[cfg(test)]
mod tests {
    use stanchion_api::raft_request::wrap;

    use super::*;

    fn entry(kind: RequestKind, request: &impl prost::Message) -> Entry {
        let data = wrap(&pb::RequestHeader::default(), kind, &request.encode_to_vec());
        Entry { index: 1, term: 1, kind: 0, data, encoded: bytes::Bytes::new() }
    }

    #[test]
    fn leases_and_all_writes_touch_keys() {
        let put = |key: &'static str| pb::PutRequest { key: key.into(), ..Default::default() };
        let delete = pb::DeleteRangeRequest { key: "c".into(), range_end: "e".into(), ..Default::default() };
        let failure = vec![pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) }];
        let log = [
            entry(RequestKind::Put, &put("a")),
            entry(RequestKind::Txn, &pb::TxnRequest { failure, ..Default::default() }),
            entry(RequestKind::Compaction, &pb::CompactionRequest { revision: 9, physical: false }),
            entry(RequestKind::Put, &put("g")),
        ];
        let spans = untouched(&log, &[LeaseKey { lease: 1, key: "f".into() }], 9).unwrap();
        let is_untouched = |key: &u8| spans.iter().any(|span| span.range().contains(&[*key]));
        assert_eq!((b'a'..=b'g').filter(is_untouched).collect::<Vec<_>>(), b"be");
        assert_eq!(untouched(&log, &[], 10), None);
    }

    #[test]
    fn each_key_is_either_touched_or_in_one_gap() {
        let requests = [("b", ""), ("c", "f"), ("d", "e"), ("h", "g"), ("e", "g"), ("x", "\0"), ("y", "")];
        for count in 0..=requests.len() {
            let requests = || requests[..count].iter().map(|(key, end)| (key.as_bytes(), end.as_bytes()));
            let gaps = gaps(requests().map(|(key, end)| Span::of_request(key, end)).collect());
            for key in (b'a'..=b'z').flat_map(|letter| [vec![letter], vec![letter, 0]]) {
                let is_touched =
                    requests().any(|(start, end)| KeyRange::from_request(start, end).contains(&key));
                let found = gaps.iter().filter(|gap| gap.range().contains(&key)).count();
                assert_eq!(found, usize::from(!is_touched), "{key:?} after {count}");
            }
        }
    }
}

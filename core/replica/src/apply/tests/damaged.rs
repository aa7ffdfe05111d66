//! A member with a damaged row reaches the state of a sound one, or stalls.

use pb::compare::CompareResult::{self, Equal, Greater, NotEqual};
use pb::compare::CompareTarget;
use stanchion_disk::{Disk, SimDisk};
use stanchion_mvcc::{CompactionStep, DamageHandler, Put, StoreSettings};

use super::*;

const VALUE: &str = "the right value";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Row {
    Plain,
    Leased,
    Orphan,
    Compacted,
}

#[derive(Debug, PartialEq)]
enum Ends {
    Answered,
    Unanswered,
    Stalled,
}

/// A member with the keys `j`, `k` and `l`. The arguments describe the row of `k`.
fn member(row: Row, is_damaged: bool) -> Applier {
    let (disk, path) = (SimDisk::new(1), Path::new("db"));
    let settings = StoreSettings::from(StoreOptions::default()).with_checksums(DamageHandler::new(|_| {}));
    let open = || Store::open_with(Arc::new(disk.clone()), path, &settings).unwrap();
    let (store, _) = open();
    let mut txn = store.write();
    let lease = Some(if matches!(row, Row::Leased | Row::Orphan) { 7 } else { 0 });
    for put in [Put::new(b"j", b"1"), Put { lease, ..Put::new(b"k", VALUE.as_bytes()) }, Put::new(b"l", b"1")]
    {
        txn.put(put).unwrap();
    }
    if row == Row::Leased {
        schema::put_lease(&mut txn, LeaseRecord { id: 7, ttl: 60, remaining_ttl: 0 });
    }
    let revision = txn.end().revision;
    if row == Row::Compacted {
        store.compact(revision).unwrap();
        while store.compaction_step(10).unwrap() != CompactionStep::Idle {}
    }
    store.commit().unwrap();
    drop(store);
    let (store, recovered) = open();
    for (at, text) in (0..).zip(disk.read(path).unwrap().windows(VALUE.len())) {
        if is_damaged && text == VALUE.as_bytes() {
            disk.flip_bit(path, at, 0).unwrap();
        }
    }
    assert_eq!(store.get(b"k", 0).is_err(), is_damaged);
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    Applier::open(config, Arc::new(store), &recovered).unwrap()
}

/// Applies a request on a sound and on a damaged member, and compares their changes and responses.
fn ends(row: Row, kind: RequestKind, request: &impl Message) -> Ends {
    let data = wrap(&pb::RequestHeader::default(), kind, &request.encode_to_vec());
    let sound = member(row, false).apply(0, 1, 1, data.clone()).unwrap().unwrap();
    let Ok(damaged) = member(row, true).apply(0, 1, 1, data).map(Option::unwrap) else {
        return Ends::Stalled;
    };
    let changes = |effect: &Effect| -> Vec<Bytes> {
        effect.events.as_ref().unwrap().1.iter().map(|event| event.encoded.clone()).collect()
    };
    assert_eq!(changes(&damaged), changes(&sound));
    if damaged.result == Err(ApplyError::Unanswered) {
        return Ends::Unanswered;
    }
    assert_eq!(damaged.result, sound.result);
    Ends::Answered
}

#[test]
fn a_write_takes_effect_if_only_its_response_needs_the_row() {
    let swap = pb::PutRequest { prev_kv: true, ignore_lease: true, ..put("k", "new") };
    let take = pb::DeleteRangeRequest { range_end: "m".into(), prev_kv: true, ..delete("j") };
    let read = pb::RangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(ends(Row::Leased, RequestKind::Put, &swap), Ends::Unanswered);
    assert_eq!(ends(Row::Plain, RequestKind::DeleteRange, &take), Ends::Unanswered);
    for inner in [Op::RequestPut(swap), Op::RequestDeleteRange(take), Op::RequestRange(read)] {
        let txn = |success| pb::TxnRequest { success, ..Default::default() };
        let outer = txn(vec![op(Op::RequestPut(put("a", "1"))), op(Op::RequestTxn(txn(vec![op(inner)])))]);
        assert_eq!(ends(Row::Plain, RequestKind::Txn, &outer), Ends::Unanswered);
    }
}

#[test]
fn a_put_keeps_a_known_lease_but_no_damaged_value() {
    let keep = pb::PutRequest { ignore_lease: true, ..put("k", "new") };
    let all = [Row::Plain, Row::Leased, Row::Orphan].map(|row| ends(row, RequestKind::Put, &keep));
    assert_eq!(all, [Ends::Answered, Ends::Answered, Ends::Stalled]);
    let keep = pb::PutRequest { ignore_value: true, ..put("k", "") };
    assert_eq!(ends(Row::Plain, RequestKind::Put, &keep), Ends::Stalled);
}

#[test]
fn a_compare_is_decided_only_if_its_result_is_certain() {
    let value = |result: CompareResult, value: &'static str| pb::Compare {
        key: "k".into(),
        target: CompareTarget::Value.into(),
        result: result.into(),
        target_union: Some(TargetUnion::Value(value.into())),
        ..Default::default()
    };
    let lease = || pb::Compare {
        target: CompareTarget::Lease.into(),
        target_union: Some(TargetUnion::Lease(7)),
        ..value(Equal, "")
    };
    let range = |compare| pb::Compare { range_end: "m".into(), ..compare };
    for (row, compare, expected) in [
        (Row::Plain, vec![value(Equal, VALUE)], Ends::Answered),
        (Row::Leased, vec![value(Equal, VALUE), lease()], Ends::Answered),
        (Row::Plain, vec![lease()], Ends::Answered),
        (Row::Plain, vec![value(Equal, "uhe right value")], Ends::Answered),
        (Row::Plain, vec![value(NotEqual, VALUE)], Ends::Answered),
        (Row::Plain, vec![range(value(NotEqual, "2"))], Ends::Answered),
        (Row::Plain, vec![range(value(Greater, "2"))], Ends::Answered),
        (Row::Plain, vec![value(Greater, "2"), lease()], Ends::Answered),
        (Row::Compacted, vec![value(Equal, VALUE)], Ends::Answered),
        (Row::Compacted, vec![value(Equal, "2")], Ends::Stalled),
        (Row::Plain, vec![value(Greater, "2")], Ends::Stalled),
        (Row::Orphan, vec![value(Equal, VALUE)], Ends::Stalled),
        (Row::Orphan, vec![lease()], Ends::Stalled),
    ] {
        let [success, failure] = ["yes", "no"].map(|value| vec![op(Op::RequestPut(put("k", value)))]);
        let txn = pb::TxnRequest { compare, success, failure };
        assert_eq!(ends(row, RequestKind::Txn, &txn), expected, "{row:?} {txn:?}");
    }
}

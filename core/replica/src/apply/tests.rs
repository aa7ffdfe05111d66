//! Tests of the applier: verdicts, effects, and loading after a restart.

use std::path::Path;
use std::sync::Arc;

use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::compare::TargetUnion;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_disk::RealDisk;
use stanchion_mvcc::{Store, StoreOptions};

use super::*;
use crate::membership::Member;

mod auth;
mod damaged;

struct World {
    dir: tempfile::TempDir,
    applier: Applier,
    index: u64,
}

fn open(dir: &Path, quota_bytes: Option<u64>) -> Applier {
    let (store, recovered) =
        Store::open(Arc::new(RealDisk), &dir.join("db"), &StoreOptions::default()).expect("the store opens");
    let config = Config { quota_bytes, max_learners: 1, lease: stanchion_lease::Config::default() };
    Applier::open(config, Arc::new(store), &recovered).expect("the state loads")
}

impl World {
    fn new() -> World {
        World::with_quota(None)
    }

    fn with_quota(quota_bytes: Option<u64>) -> World {
        let dir = tempfile::tempdir().expect("a directory for the test");
        World { applier: open(dir.path(), quota_bytes), dir, index: 0 }
    }

    fn apply(&mut self, kind: RequestKind, request: &impl Message) -> Effect {
        self.apply_as("", 0, kind, request)
    }

    fn apply_as(
        &mut self,
        user: &str,
        auth_revision: u64,
        kind: RequestKind,
        request: &impl Message,
    ) -> Effect {
        self.index += 1;
        let header = pb::RequestHeader { id: self.index, username: user.to_owned(), auth_revision };
        let data = wrap(&header, kind, &request.encode_to_vec());
        let effect = self.applier.apply(0, self.index, 1, data).expect("storage works").expect("a new entry");
        assert_eq!(effect.id, self.index);
        effect
    }

    fn put(&mut self, key: &str, value: &str) -> Effect {
        self.apply(RequestKind::Put, &put(key, value))
    }

    fn get(&self, key: &str) -> Option<String> {
        let row = self.applier.store().get(key.as_bytes(), 0).unwrap()?;
        Some(String::from_utf8(stanchion_api::mvccpb::KeyValue::decode(row).unwrap().value.to_vec()).unwrap())
    }
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() }
}

fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() }
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// A database from elsewhere may be ahead of the log.
#[test]
fn an_entry_that_is_in_the_database_has_no_effect_again() {
    let mut world = World::new();
    world.put("k", "v");
    let revision = world.applier.store().revision();
    let header = pb::RequestHeader { id: 9, ..Default::default() };
    let data = wrap(&header, RequestKind::Put, &put("k", "w").encode_to_vec());
    assert!(world.applier.apply(0, world.index, 1, data).expect("storage works").is_none());
    assert_eq!((world.applier.store().revision(), world.get("k").as_deref()), (revision, Some("v")));
}

#[test]
fn an_entry_takes_effect_once() {
    let mut world = World::new();
    let data = wrap(
        &pb::RequestHeader { id: 9, ..Default::default() },
        RequestKind::Put,
        &put("a", "1").encode_to_vec(),
    );
    assert!(world.applier.apply(0, 5, 2, data.clone()).unwrap().is_some());
    let revision = world.applier.store().revision();
    assert!(world.applier.apply(0, 5, 2, data).unwrap().is_none());
    assert_eq!(world.applier.store().revision(), revision);
    assert_eq!(world.applier.applied(), Applied { index: 5, term: 2 });
}

#[test]
fn only_the_proposer_reads_the_ranges_of_a_transaction() {
    let txn = |value: &str, revision: i64| {
        let get = pb::RangeRequest { key: "a".into(), revision, ..Default::default() };
        let success = vec![op(Op::RequestPut(put("a", value))), op(Op::RequestRange(get))];
        pb::TxnRequest { success, ..Default::default() }
    };
    // The ids of these requests begin with 16 zeros, which are the last bits of their member's id.
    for (member_id, pairs) in [(0x7_0000, 1), (0x7_0001, 0)] {
        let mut world = World::new();
        world.applier.skip_foreign_ranges(member_id);
        let result = world.apply(RequestKind::Txn, &txn("1", 0)).result;
        let Ok(Reply::Txn(response)) = &result else { panic!("{result:?}") };
        let Some(pb::response_op::Response::ResponseRange(range)) = &response.responses[1].response else {
            panic!("{response:?}")
        };
        assert_eq!(range.kvs.len(), pairs);
        assert!(world.apply(RequestKind::Txn, &txn("2", 99)).result.is_err(), "a future revision");
        assert_eq!(world.get("a").as_deref(), Some("1"));
    }
}

#[test]
fn refused_entries_still_count() {
    let mut world = World::new();
    let refused = world.apply(RequestKind::LeaseRevoke, &pb::LeaseRevokeRequest { id: 4 });
    assert_eq!(refused.result, Err(ApplyError::LeaseNotFound));
    assert!(world.applier.apply(0, 2, 2, Bytes::new()).unwrap().is_none());
    assert_eq!(world.applier.store().applied(), Applied { index: 2, term: 2 });
}

/// Other members may have applied the entry, so the data would differ.
#[test]
fn an_entry_that_cannot_be_applied_exactly_stops_the_member() {
    let header = pb::RequestHeader { id: 9, ..Default::default() };
    let sorted = pb::RangeRequest { key: "a".into(), sort_order: 7, ..Default::default() };
    let txn = pb::TxnRequest {
        success: vec![op(Op::RequestPut(put("a", "1"))), op(Op::RequestRange(sorted))],
        ..Default::default()
    };
    for (data, reason) in [
        (Bytes::from_static(b"\xff\xff"), "log payload of 2 bytes"),
        (wrap(&header, RequestKind::Put, b"\xff\xff"), "Put request cannot be decoded"),
        (wrap(&header, RequestKind::Txn, b"\x12\x09"), "transaction cannot be decoded"),
        (wrap(&header, RequestKind::Txn, &txn.encode_to_vec()), "sort order 7"),
        (wrap(&header, RequestKind::AuthUserAdd, b"\xff\xff"), "AuthUserAdd request cannot be decoded"),
        // Header and request of an invented later release.
        (Bytes::from_static(b"\xa2\x06\x02\x08\x09\xc2\xf7\x04\x00"), "no request that this version knows"),
    ] {
        let mut world = World::new();
        world.put("k", "v").result.unwrap();
        let stopped = world.applier.apply(0, 2, 1, data).unwrap_err();
        assert!(matches!(stopped, Fatal::Entry { index: 2, .. }), "{stopped:?}");
        assert!(stopped.to_string().contains(reason), "{stopped}");
        assert_eq!(world.applier.store().applied().index, 1, "{reason}");
        assert_eq!(world.get("a"), None, "{reason}");
    }
}

#[test]
fn requests_without_effect_count() {
    let mut world = World::new();
    let effect = world.apply(RequestKind::DowngradeVersionTest, &pb::DowngradeVersionTestRequest::default());
    assert_eq!(effect.result, Ok(Reply::Done));
    assert_eq!((world.applier.store().revision(), world.applier.store().applied().index), (1, 1));
}

/// etcd accepts as many levels as `--max-txn-ops` allows.
#[test]
fn txn_nested_deeper_than_a_stack_allows_is_applied() {
    let mut world = World::new();
    let mut deepest =
        pb::TxnRequest { success: vec![op(Op::RequestPut(put("deep", "1")))], ..Default::default() };
    for _ in 1..120 {
        let success = vec![op(Op::RequestTxn(deepest)), op(Op::RequestDeleteRange(delete("gone")))];
        deepest = pb::TxnRequest { success, ..Default::default() };
    }
    let Ok(Reply::Txn(answer)) = world.apply(RequestKind::Txn, &deepest).result else {
        panic!("not applied")
    };
    assert_eq!(world.get("deep").as_deref(), Some("1"));
    let mut levels = 0;
    let mut answer = Some(&answer);
    while let Some(txn) = answer {
        assert!(txn.succeeded && txn.header.is_some());
        levels += 1;
        answer = txn.responses.first().and_then(|first| match &first.response {
            Some(pb::response_op::Response::ResponseTxn(inner)) => Some(inner),
            _ => None,
        });
    }
    assert_eq!(levels, 120);

    // Built from the innermost level: dropping a message of this depth would overflow the stack.
    let mut encoded =
        pb::TxnRequest { success: vec![op(Op::RequestPut(put("deeper", "2")))], ..Default::default() };
    let mut encoded = std::mem::take(&mut encoded).encode_to_vec();
    for _ in 1..5000 {
        for field in [4, 2] {
            let mut outer = Vec::with_capacity(encoded.len() + 8);
            prost::encoding::encode_key(field, prost::encoding::WireType::LengthDelimited, &mut outer);
            prost::encoding::encode_varint(encoded.len() as u64, &mut outer);
            outer.append(&mut encoded);
            encoded = outer;
        }
    }
    let data = wrap(&pb::RequestHeader::default(), RequestKind::Txn, &encoded);
    let effect = world.applier.apply(0, 2, 1, data).expect("it can be applied").expect("a new entry");
    assert!(effect.result.is_ok());
    assert_eq!(world.get("deeper").as_deref(), Some("2"));
}

#[test]
fn lease_and_key_must_exist() {
    let mut world = World::new();
    let leased = pb::PutRequest { lease: 3, ..put("a", "1") };
    assert_eq!(world.apply(RequestKind::Put, &leased).result, Err(ApplyError::LeaseNotFound));
    let kept = pb::PutRequest { ignore_value: true, ..put("a", "") };
    assert_eq!(world.apply(RequestKind::Put, &kept).result, Err(ApplyError::KeyNotFound));
    assert_eq!(world.applier.store().revision(), 1);
}

#[test]
fn a_revoke_deletes_its_keys_in_one_revision() {
    let mut world = World::new();
    world.apply(RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id: 3, ttl: 60 }).result.unwrap();
    for key in ["b", "a", "c"] {
        world.apply(RequestKind::Put, &pb::PutRequest { lease: 3, ..put(key, "1") }).result.unwrap();
    }
    world.put("c", "free").result.unwrap();
    let (revision, events) =
        world.apply(RequestKind::LeaseRevoke, &pb::LeaseRevokeRequest { id: 3 }).events.expect("keys go");
    assert_eq!(revision, 6);
    assert_eq!(events.iter().map(|e| &e.key[..]).collect::<Vec<_>>(), [b"a", b"b"]);
    assert_eq!(world.get("c").as_deref(), Some("free"));
}

#[test]
fn compares_branches_and_one_revision() {
    let mut world = World::new();
    world.put("a", "1").result.unwrap();
    let compare = |value: &str| pb::Compare {
        target: pb::compare::CompareTarget::Value as i32,
        key: "a".into(),
        target_union: Some(TargetUnion::Value(value.to_owned().into())),
        ..Default::default()
    };
    let read = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let request = |value: &str| pb::TxnRequest {
        compare: vec![compare(value)],
        success: vec![
            op(Op::RequestPut(put("a", "2"))),
            op(Op::RequestRange(read.clone())),
            op(Op::RequestPut(put("b", "3"))),
        ],
        failure: vec![op(Op::RequestRange(read.clone()))],
    };
    let Reply::Txn(missed) = world.apply(RequestKind::Txn, &request("9")).result.unwrap() else {
        panic!("a txn")
    };
    assert!(!missed.succeeded && missed.responses.len() == 1 && missed.header.unwrap().revision == 2);
    let effect = world.apply(RequestKind::Txn, &request("1"));
    let Reply::Txn(done) = effect.result.unwrap() else { panic!("a txn") };
    assert!(done.succeeded);
    assert_eq!(done.header.unwrap().revision, 3);
    assert_eq!(effect.events.unwrap().1.len(), 2);
    let Some(pb::response_op::Response::ResponseRange(range)) = &done.responses[1].response else {
        panic!("a range")
    };
    assert_eq!(&range.kvs[0].value[..], b"2", "a range sees what the transaction wrote before");
}

#[test]
fn a_failing_check_leaves_nothing_behind() {
    let mut world = World::new();
    let request = pb::TxnRequest {
        success: vec![
            op(Op::RequestPut(put("a", "1"))),
            op(Op::RequestRange(pb::RangeRequest { key: "a".into(), revision: 2, ..Default::default() })),
        ],
        ..Default::default()
    };
    assert_eq!(world.apply(RequestKind::Txn, &request).result, Err(ApplyError::Future));
    assert_eq!((world.get("a"), world.applier.store().revision()), (None, 1));
}

/// etcd members stop when one transaction deletes a key with an endless range and then puts it with its old
/// value. The check before the transaction finds the key, but the put does not.
#[test]
fn a_put_that_keeps_what_its_transaction_deleted_is_refused() {
    let mut world = World::new();
    world.put("k", "1").result.unwrap();
    let all = pb::DeleteRangeRequest { key: "k".into(), range_end: Bytes::from_static(&[0]), prev_kv: false };
    let request = pb::TxnRequest {
        success: vec![
            op(Op::RequestDeleteRange(all)),
            op(Op::RequestPut(pb::PutRequest { ignore_value: true, ..put("k", "") })),
        ],
        ..Default::default()
    };
    assert_eq!(world.apply(RequestKind::Txn, &request).result, Err(ApplyError::KeyNotFound));
    assert_eq!(world.get("k").as_deref(), Some("1"));
    world.put("k", "2").result.unwrap();
}

#[test]
fn alarms_reject_the_requests_that_they_forbid() {
    let mut world = World::new();
    let alarm = |alarm, action: pb::alarm_request::AlarmAction| pb::AlarmRequest {
        action: action as i32,
        member_id: 5,
        alarm,
    };
    use pb::alarm_request::AlarmAction::{Activate, Deactivate, Get};
    world.apply(RequestKind::Alarm, &alarm(NO_SPACE, Activate)).result.unwrap();
    assert_eq!(world.put("a", "1").result, Err(ApplyError::NoSpace));
    let delete = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    world.apply(RequestKind::DeleteRange, &delete).result.unwrap();
    world.apply(RequestKind::Alarm, &alarm(CORRUPT, Activate)).result.unwrap();
    assert_eq!(world.put("a", "1").result, Err(ApplyError::Corrupt));
    let Reply::Alarm(all) = world.apply(RequestKind::Alarm, &alarm(0, Get)).result.unwrap() else { panic!() };
    assert_eq!(all.alarms.len(), 2);
    for kind in [NO_SPACE, CORRUPT] {
        world.apply(RequestKind::Alarm, &alarm(kind, Deactivate)).result.unwrap();
    }
    world.put("a", "1").result.unwrap();
}

#[test]
fn a_write_above_the_quota_takes_effect_and_raises_an_alarm() {
    let mut world = World::with_quota(Some(1));
    let effect = world.put("a", "1");
    assert!(effect.raise_no_space);
    assert_eq!(effect.result, Err(ApplyError::NoSpace));
    assert_eq!(world.get("a").as_deref(), Some("1"));
}

#[test]
fn everything_is_there_after_a_restart() {
    let mut world = World::new();
    let member = Member { id: 5, peer_urls: vec!["http://a:1".into()], ..Member::default() };
    world.index += 1;
    world.applier.apply_change(world.index, 1, &Change::Add(member)).unwrap().unwrap();
    let attributes = membershippb::Attributes { name: "m".into(), client_urls: vec!["http://a:2".into()] };
    let publish =
        membershippb::ClusterMemberAttrSetRequest { member_id: 5, member_attributes: Some(attributes) };
    world.apply(RequestKind::ClusterMemberAttrSet, &publish).result.unwrap();
    let version = membershippb::ClusterVersionSetRequest { ver: "3.7.0".into() };
    world.apply(RequestKind::ClusterVersionSet, &version).result.unwrap();
    world.apply(RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id: 3, ttl: 60 }).result.unwrap();
    world.apply(RequestKind::Put, &pb::PutRequest { lease: 3, ..put("a", "1") }).result.unwrap();
    world.applier.store().commit().unwrap();

    let World { dir, applier: before, .. } = world;
    let (applied, cluster, leases) = (before.applied(), before.cluster().clone(), before.lessor().stored());
    // The database file stays locked while it is open.
    drop(before);
    let after = open(dir.path(), None);
    assert_eq!(after.applied(), applied);
    assert_eq!(*after.cluster(), cluster);
    assert_eq!(after.cluster_version(), Some("3.7.0"));
    assert_eq!(after.lessor().stored(), leases);
    assert_eq!(after.lessor().lease_of(b"a"), Some(3));
    assert_eq!(after.store().revision(), 2);
}

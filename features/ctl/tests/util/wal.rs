//! Tests of `wal dump`.

use stanchion_api::etcdserverpb::{AuthUserAddRequest, PutRequest, RequestHeader};
use stanchion_api::prost::Message as _;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_wal::{EntryRef, HardState, Options, Wal};

use super::*;

/// Creates the log `log`. A new leader has replaced its entry 2, and the last entry has no commit.
fn with_log() -> Place {
    let place = Place::new();
    let header = RequestHeader { username: "root".to_owned(), ..RequestHeader::default() };
    let put = |value: &'static str| {
        let put = PutRequest { key: "k\n".into(), value: value.into(), lease: 7, ..PutRequest::default() };
        wrap(&header, RequestKind::Put, &put.encode_to_vec())
    };
    let user = AuthUserAddRequest {
        name: "app".to_owned(),
        hashed_password: "hash".to_owned(),
        ..Default::default()
    };
    let user = wrap(&RequestHeader::default(), RequestKind::AuthUserAdd, &user.encode_to_vec());
    let mut wal =
        Wal::create(Arc::new(RealDisk), place.path("log"), b"\x08\x0a\x10\x0b", Options::default()).unwrap();
    for (term, index, commit, data) in
        [(1, 1, 1, put("first")), (1, 2, 1, put("replaced")), (2, 2, 2, user), (2, 3, 2, put("last"))]
    {
        wal.save(&HardState { term, vote: 0, commit }, &[EntryRef::new(index, term, 0, &data)]).unwrap();
    }
    wal.sync().unwrap();
    place
}

#[test]
fn requests_are_decoded_and_selected() {
    let place = with_log();
    let all = r#"member a of cluster b
term      index  request
   1          1  put {key:"k\n" lease:7 value:"first"} by "root"
   2          2  auth_user_add {hashedPassword:"***" name:"app"}
   2          3  put {key:"k\n" lease:7 value:"last"} by "root" (no commit recorded)
"#;
    assert_eq!(place.succeed("wal dump log"), all);
    let last = r#"{"committed":false,"index":3,"request":{"key":"awo=","lease":"7","value":"bGFzdA=="},"term":2,"type":"put","user":"root"}"#;
    assert_eq!(
        place.succeed("wal dump log -w json --entry-type put,txn --start-index 2"),
        format!("{last}\n")
    );
    assert_eq!(place.succeed("wal dump log -w json --end-index 3").lines().count(), 2);
    place.fail("wal dump log --entry-type IRRPut", 1, "the types are v2, range, put,");
    place.fail("wal dump missing", 1, "missing");
    let member = Place::with_directory();
    assert_eq!(member.succeed("wal dump data/member"), member.succeed("wal dump data"));
    member.fail("wal dump data/member/snap", 1, "has no log; name the data directory");
    assert!(
        Place::with_directory().succeed("wal dump data").contains(r#"conf_change {action:"add" member:"#)
    );
}

#[test]
fn entries_before_a_damaged_record_are_printed() {
    let place = with_log();
    let segment = "log/0000000000000000-0000000000000000.wal";
    let mut bytes = place.read(segment);
    let value = bytes.windows(4).position(|word| word == b"hash").unwrap();
    bytes[value] ^= 1;
    fs::write(place.path(segment), bytes).unwrap();
    let done = place.run("wal dump log");
    assert_eq!(done.code, Some(1));
    assert!(done.out.contains("first") && done.err.contains("offset"), "{done:?}");
}

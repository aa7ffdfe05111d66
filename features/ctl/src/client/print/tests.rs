//! Compares the output formats with recorded output of `etcdctl` 3.7.1.

use stanchion_client::proto::{
    AlarmResponse, AuthRoleGetResponse, DeleteRangeResponse, Event, HashKvResponse, KeyValue,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveResponse,
    Member, Permission, PutResponse, RangeResponse, ResponseHeader, ResponseOp, StatusResponse, TxnResponse,
};
use stanchion_client::{Outcome, prefix_end};

use super::*;

const HEADER: ResponseHeader = ResponseHeader {
    cluster_id: 12_020_825_480_472_487_046,
    member_id: 5_485_004_264_193_368_478,
    revision: 4,
    raft_term: 2,
};
const HEADER_JSON: &str =
    r#"{"cluster_id":12020825480472487046,"member_id":5485004264193368478,"revision":4,"raft_term":2}"#;
const HEADER_FIELDS: &str = "\"ClusterID\" : 12020825480472487046\n\"MemberID\" : 5485004264193368478\n\"Revision\" : 4\n\"RaftTerm\" : 2\n";

fn rendered_as(format: Format, look: Look, answer: &impl Answer) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let mut out = Out::new(&mut bytes, look);
    Printer { format, look }.render(answer, &mut out)?;
    out.end().unwrap();
    Ok(String::from_utf8(bytes).unwrap())
}

#[track_caller]
fn expect(format: Format, answer: &impl Answer, expected: &str) {
    assert_eq!(rendered_as(format, Look::default(), answer).unwrap(), expected);
}

fn pair(key: &str, value: &str, [create_revision, mod_revision, version]: [i64; 3]) -> KeyValue {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    KeyValue { key, value, create_revision, mod_revision, version, lease: 0 }
}

#[test]
fn reads() {
    let answer = RangeResponse {
        header: Some(HEADER),
        kvs: vec![pair("k1", "v2", [2, 3, 2]), pair("k2", "hello world", [4, 4, 1])],
        more: false,
        count: 2,
    };
    expect(Format::Simple, &answer, "k1\nv2\nk2\nhello world\n");
    let json = r#","kvs":[{"key":"azE=","create_revision":2,"mod_revision":3,"version":2,"value":"djI="},{"key":"azI=","create_revision":4,"mod_revision":4,"version":1,"value":"aGVsbG8gd29ybGQ="}],"count":2}"#;
    expect(Format::Json, &answer, &format!("{{\"header\":{HEADER_JSON}{json}\n"));
    let one = RangeResponse { kvs: vec![pair("k1", "v2", [2, 3, 2])], count: 1, ..answer.clone() };
    let fields = "\"Key\" : \"k1\"\n\"CreateRevision\" : 2\n\"ModRevision\" : 3\n\"Version\" : 2\n\"Value\" : \"v2\"\n\"Lease\" : 0\n\"More\" : false\n\"Count\" : 1\n";
    expect(Format::Fields, &one, &format!("{HEADER_FIELDS}{fields}"));

    let hex = Look { hex: true, ..Look::default() };
    assert_eq!(rendered_as(Format::Simple, hex, &one).unwrap(), "\\x6b\\x31\n\\x76\\x32\n");
    let failure = rendered_as(Format::Table, hex, &one).unwrap_err();
    assert_eq!(failure.to_string(), "Error: table not supported as output format\n");
    assert_eq!(failure.exit_code(), 4);
}

#[test]
fn a_terminal_gets_no_control_characters() {
    let answer =
        RangeResponse { kvs: vec![pair("k\u{1b}[31m", "a\n\tü\u{9b}", [1; 3])], ..Default::default() };
    expect(Format::Simple, &answer, "k\u{1b}[31m\na\n\tü\u{9b}\n");
    let terminal = Look { escapes: true, ..Look::default() };
    let text = rendered_as(Format::Simple, terminal, &answer).unwrap();
    assert_eq!(text, "k\\u{1b}[31m\na\n\tü\\u{9b}\n");
}

#[test]
fn writes() {
    let put = PutResponse { header: Some(HEADER), prev_kv: Some(pair("a", "1", [2, 2, 1])) };
    expect(Format::Simple, &put, "OK\na\n1\n");
    let deleted = DeleteRangeResponse { header: Some(HEADER), deleted: 1, prev_kvs: Vec::new() };
    expect(Format::Simple, &deleted, "1\n");
    expect(Format::Json, &deleted, &format!("{{\"header\":{HEADER_JSON},\"deleted\":1}}\n"));
    expect(Format::Fields, &deleted, &format!("{HEADER_FIELDS}\"Deleted\" : 1\n"));

    let header = Some(ResponseHeader { revision: 10, ..Default::default() });
    let responses = [
        Outcome::ResponsePut(PutResponse { header, prev_kv: None }),
        Outcome::ResponseRange(RangeResponse {
            header,
            kvs: vec![pair("a", "1", [7, 8, 2])],
            count: 1,
            ..Default::default()
        }),
    ];
    let responses = responses.map(|response| ResponseOp { response: Some(response) }).to_vec();
    let txn = TxnResponse { header: Some(HEADER), succeeded: true, responses };
    expect(Format::Simple, &txn, "SUCCESS\n\nOK\n\na\n1\n");
    let json = r#","succeeded":true,"responses":[{"Response":{"response_put":{"header":{"revision":10}}}},{"Response":{"response_range":{"header":{"revision":10},"kvs":[{"key":"YQ==","create_revision":7,"mod_revision":8,"version":2,"value":"MQ=="}],"count":1}}}]}"#;
    expect(Format::Json, &txn, &format!("{{\"header\":{HEADER_JSON}{json}\n"));
}

#[test]
fn watches() {
    let put = Event { kv: Some(pair("k", "v", [8, 8, 1])), ..Default::default() };
    let delete = Event { r#type: 1, kv: Some(pair("k", "", [0, 9, 0])), prev_kv: None };
    let watched = Watched { header: HEADER, events: vec![put, delete], ..Default::default() };
    expect(Format::Simple, &watched, "PUT\nk\nv\nDELETE\nk\n\n");
    let json = r#","Events":[{"kv":{"key":"aw==","create_revision":8,"mod_revision":8,"version":1,"value":"dg=="}},{"type":1,"kv":{"key":"aw==","mod_revision":9}}],"CompactRevision":0,"Canceled":false,"Created":false,"CancelReason":""}"#;
    expect(Format::Json, &watched, &format!("{{\"Header\":{HEADER_JSON}{json}\n"));
}

#[test]
fn leases() {
    let (id, header) = (0x219e_a1fc_6d6b_cf19, Some(HEADER));
    let flat = HEADER_JSON.trim_end_matches('}');
    let granted = Granted(LeaseGrantResponse { header, id, ttl: 300, error: String::new() });
    expect(Format::Simple, &granted, "lease 219ea1fc6d6bcf19 granted with TTL(300s)\n");
    expect(
        Format::Json,
        &granted,
        &format!("{flat},\"ID\":2422551755111517977,\"TTL\":300,\"Error\":\"\"}}\n"),
    );
    let renewed = Renewed(LeaseKeepAliveResponse { header, id, ttl: 300 });
    expect(Format::Simple, &renewed, "lease 219ea1fc6d6bcf19 keepalived with TTL(300)\n");
    expect(Format::Json, &renewed, &format!("{flat},\"ID\":2422551755111517977,\"TTL\":300}}\n"));

    let answer = LeaseTimeToLiveResponse { header, id, ttl: 299, granted_ttl: 300, keys: vec!["lk".into()] };
    let remaining = Remaining { answer: answer.clone(), with_keys: true };
    let text = "lease 219ea1fc6d6bcf19 granted with TTL(300s), remaining(299s), attached keys([lk])\n";
    expect(Format::Simple, &remaining, text);
    let json = ",\"id\":2422551755111517977,\"ttl\":299,\"granted-ttl\":300,\"keys\":[\"bGs=\"]}\n";
    expect(Format::Json, &remaining, &format!("{flat}{json}"));
    let answer = LeaseTimeToLiveResponse { ttl: -1, granted_ttl: 0, keys: Vec::new(), ..answer };
    let expired = Remaining { answer, with_keys: false };
    expect(Format::Simple, &expired, "lease 219ea1fc6d6bcf19 already expired\n");
    expect(
        Format::Json,
        &expired,
        &format!("{flat},\"id\":2422551755111517977,\"ttl\":-1,\"granted-ttl\":0,\"keys\":null}}\n"),
    );

    let leases = Leases(LeaseLeasesResponse { header, leases: vec![LeaseStatus { id }] });
    expect(Format::Simple, &leases, "found 1 leases\n219ea1fc6d6bcf19\n");
    expect(Format::Json, &leases, &format!("{flat},\"leases\":[{{\"id\":2422551755111517977}}]}}\n"));

    for encoded in [granted.protobuf(), renewed.protobuf(), expired.protobuf(), leases.protobuf()] {
        assert_eq!(encoded.unwrap(), HEADER.encode_to_vec());
    }
}

#[test]
fn members() {
    let member = Member {
        id: HEADER.member_id,
        name: "m1".to_owned(),
        peer_ur_ls: vec!["http://127.0.0.1:2380".to_owned()],
        client_ur_ls: vec!["http://127.0.0.1:2379".to_owned()],
        is_learner: false,
    };
    let unstarted =
        Member { id: 0x6b23_392f_47f8_df88, peer_ur_ls: vec!["http://x:1".to_owned()], ..Default::default() };
    let header = Some(ResponseHeader { revision: 0, ..HEADER });
    let list = Members { header, added: None, members: vec![member, unstarted], change: None };
    expect(
        Format::Simple,
        &list,
        "4c1ea65146bfa19e, started, m1, http://127.0.0.1:2380, http://127.0.0.1:2379, false\n6b23392f47f8df88, unstarted, , http://x:1, , false\n",
    );
    let hex = Look { hex: true, ..Look::default() };
    let json = rendered_as(Format::Json, hex, &list).unwrap();
    let beginning = r#"{"header":{"cluster_id":"a6d28d15de86e486","member_id":"4c1ea65146bfa19e","raft_term":2},"members":[{"ID":"4c1ea65146bfa19e","name":"m1","peerURLs":["http://127.0.0.1:2380"],"#;
    assert!(json.starts_with(beginning), "{json}");
    let removed = Members { change: Some("Member 1 removed from cluster 2".to_owned()), ..list };
    expect(Format::Simple, &removed, "Member 1 removed from cluster 2\n");
    assert_eq!(rendered_as(Format::Fields, hex, &removed).unwrap_err().exit_code(), 4);

    let alarms = vec![stanchion_client::proto::AlarmMember { member_id: HEADER.member_id, alarm: 1 }];
    let alarms = AlarmResponse { header: Some(HEADER), alarms };
    expect(Format::Simple, &alarms, "memberID:5485004264193368478  alarm:NOSPACE\n");
}

#[test]
fn endpoints() {
    let status = StatusResponse {
        header: Some(HEADER),
        version: "3.7.1".to_owned(),
        db_size: 20_480,
        leader: HEADER.member_id,
        raft_index: 23,
        raft_term: 2,
        raft_applied_index: 23,
        db_size_in_use: 16_384,
        storage_version: "3.7.0".to_owned(),
        db_size_quota: 2_147_483_648,
        downgrade_info: Some(Default::default()),
        ..Default::default()
    };
    let statuses = Statuses(vec![("127.0.0.1:2379".to_owned(), status)]);
    expect(
        Format::Simple,
        &statuses,
        "127.0.0.1:2379, 4c1ea65146bfa19e, 3.7.1, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true, false, 2, 23, 23, , , false\n",
    );
    let json = r#","version":"3.7.1","dbSize":20480,"leader":5485004264193368478,"raftIndex":23,"raftTerm":2,"raftAppliedIndex":23,"dbSizeInUse":16384,"storageVersion":"3.7.0","dbSizeQuota":2147483648,"downgradeInfo":{}}}]"#;
    expect(
        Format::Json,
        &statuses,
        &format!("[{{\"Endpoint\":\"127.0.0.1:2379\",\"Status\":{{\"header\":{HEADER_JSON}{json}\n"),
    );

    let hash =
        HashKvResponse { header: Some(HEADER), hash: 1_453_468_224, compact_revision: -1, hash_revision: 13 };
    let hashes = Hashes(vec![("127.0.0.1:2379".to_owned(), hash)]);
    expect(Format::Simple, &hashes, "127.0.0.1:2379, 1453468224, 13\n");
    let json = r#","hash":1453468224,"compact_revision":-1,"hash_revision":13}}]"#;
    expect(
        Format::Json,
        &hashes,
        &format!("[{{\"Endpoint\":\"127.0.0.1:2379\",\"HashKV\":{{\"header\":{HEADER_JSON}{json}\n"),
    );
}

#[test]
fn roles() {
    let permission = |perm_type, key: &str, range_end: &[u8]| Permission {
        perm_type,
        key: key.to_owned().into(),
        range_end: range_end.to_vec().into(),
    };
    let perm = vec![
        permission(0, "a", b"c"),
        permission(2, "bar/", &prefix_end(b"bar/")),
        permission(1, "foo", b""),
        permission(1, "z", b"\0"),
    ];
    let role = RoleOf { name: "r1", answer: AuthRoleGetResponse { header: Some(HEADER), perm } };
    expect(
        Format::Simple,
        &role,
        "Role r1\nKV Read:\n\t[a, c)\n\t[bar/, bar0) (prefix bar/)\nKV Write:\n\t[bar/, bar0) (prefix bar/)\n\tfoo\n\t[z, <open ended>\n",
    );
    let root = RoleOf { name: "root", answer: AuthRoleGetResponse::default() };
    expect(Format::Simple, &root, "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n");
}

//! Tests of a lost quorum or leader: its log lines, and the writes that wait.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_and_its_return_are_one_line_each() {
    const LOST: &str = "no quorum: writes are refused";
    const BACK: &str = "the quorum is back";
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    put(&members[0], "k", "v").await;
    members[1].kill();
    put(&members[0], "k", "with two members").await;
    members[2].kill();
    members[0].until_said(LOST).await;
    assert_eq!(members[0].lines(&[LOST, r#""missing_members":["m1","m2"]"#]), 1);
    members[2].start();
    members[0].until_said(BACK).await;
    assert_eq!(members[0].lines(&[BACK, r#""missing_members":["m1"]"#]), 1);
    put(&members[0], "k", "again with two members").await;
    assert_eq!((members[0].lines(&[LOST]), members[0].lines(&[BACK])), (1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_is_abandoned_without_a_leader_has_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    put(&members[0], "key", "kept").await;
    members[1..].iter_mut().for_each(Member::kill);
    let shows = async |name, value| {
        eventually(name, async || (super::backup::metric(&members[0], name) == Some(value)).then_some(()))
            .await;
    };
    shows("etcd_server_has_leader", 0.0).await;
    let (mut kv, late) = (members[0].kv(), pb::PutRequest { key: "key".into(), ..Default::default() });
    let client = tokio::spawn(async move { kv.put(late).await });
    shows("etcd_server_proposals_pending", 1.0).await;
    let failed = super::backup::metric(&members[0], "etcd_server_proposals_failed_total").unwrap();
    client.abort();
    shows("etcd_server_proposals_pending", 0.0).await;
    shows("etcd_server_proposals_failed_total", failed + 1.0).await;

    members[1].start();
    put(&members[0], "other", "").await;
    assert_eq!(get(&members[0], "key").await.as_deref(), Some("kept"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_are_lost_with_a_silent_leader_do_not_hold_back_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path());
    let leader = agreed_leader(&members).await;
    let follower = &members[(leader + 1) % 3];
    super::failover::signal(&members[leader], Signal::STOP);
    let mut puts = tokio::task::JoinSet::new();
    for _ in 0..3 {
        // The initial window holds one of them.
        let large =
            pb::PutRequest { key: "key".into(), value: vec![0; 1 << 20].into(), ..Default::default() };
        let mut kv = follower.kv();
        puts.spawn(async move { kv.put(large).await });
    }
    puts.join_next().await.unwrap().unwrap().expect("a later put ends before the timeout of the lost one");
}

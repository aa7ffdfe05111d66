//! Tests of maintenance on a running member: defragmentation, and recovery without a quorum.

use stanchion_api::etcdserverpb as pb;
use tonic::transport::Channel;

use super::process::{Server, http};

async fn channel(server: &Server) -> Channel {
    Channel::from_shared(format!("http://{}", server.address)).unwrap().connect().await.unwrap()
}

fn put(key: String, value: Vec<u8>) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

#[tokio::test]
async fn a_defragmentation_gives_space_back_while_the_member_serves() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let channel = channel(&server).await;
    let mut kv = pb::kv_client::KvClient::new(channel.clone());
    for i in 0..400 {
        kv.put(put(format!("bulk/{i:04}"), vec![7; 16 << 10])).await.unwrap();
    }
    kv.put(put("kept".into(), b"value".to_vec())).await.unwrap();
    let bulk =
        pb::DeleteRangeRequest { key: "bulk/".into(), range_end: "bulk0".into(), ..Default::default() };
    let revision = kv.delete_range(bulk).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();

    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel);
    let before = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(before.db_size > 6 << 20, "{}", before.db_size);
    let hash = maintenance.hash_kv(pb::HashKvRequest { revision }).await.unwrap().into_inner().hash;
    let mut concurrent = maintenance.clone();
    let defragmenting = tokio::spawn(async move { concurrent.defragment(pb::DefragmentRequest {}).await });
    for i in 0..20 {
        kv.put(put(format!("beside/{i}"), vec![1; 100])).await.unwrap();
    }
    let answer = defragmenting.await.unwrap().unwrap().into_inner();
    assert_eq!(answer.header, None);
    let after = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(after.db_size < before.db_size / 2, "{} of {}", after.db_size, before.db_size);
    let again = maintenance.hash_kv(pb::HashKvRequest { revision }).await.unwrap().into_inner().hash;
    assert_eq!(again, hash);
    let kept = pb::RangeRequest { key: "kept".into(), ..Default::default() };
    assert_eq!(kv.range(kept).await.unwrap().into_inner().kvs[0].value, "value");
    server.wait_for_line("finished defragmenting directory");
}

#[tokio::test]
async fn a_defragmentation_fails_while_a_snapshot_is_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut kv = pb::kv_client::KvClient::new(channel(&server).await);
    // More than all buffers between the database and the reader.
    for i in 0..32 {
        kv.put(put(format!("bulk/{i}"), vec![7; 1 << 20])).await.unwrap();
    }
    let mut reader = pb::maintenance_client::MaintenanceClient::new(channel(&server).await);
    let mut snapshot = reader.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    snapshot.message().await.unwrap();
    let bulk =
        pb::DeleteRangeRequest { key: "bulk/".into(), range_end: "bulk0".into(), ..Default::default() };
    kv.delete_range(bulk).await.unwrap();
    let revision = kv.put(put("kept".into(), vec![1])).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();

    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel(&server).await);
    let writes = async {
        loop {
            kv.put(put("beside".into(), vec![1; 1000])).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let refusal = tokio::select! {
        defragmented = maintenance.defragment(pb::DefragmentRequest {}) => defragmented.unwrap_err(),
        () = writes => unreachable!(),
    };
    assert_eq!(refusal.message(), "etcdserver: a running snapshot blocks the defragmentation");
    while snapshot.message().await.unwrap().is_some() {}
    maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
    let after = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(after.db_size < 8 << 20, "{}", after.db_size);
}

#[tokio::test]
async fn a_paused_range_outlasts_the_compaction_of_its_rows_and_a_defragmentation() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--client-memory-percent=1"]);
    let metrics = String::from_utf8(http(&server.address, "GET", "/metrics", "").2).unwrap();
    let budget = metrics.lines().find_map(|line| line.strip_prefix("stanchion_client_budget_bytes "));
    // More than the memory for transfers, and less than the overdraft.
    let count = (budget.unwrap().parse::<f64>().unwrap() as usize / 4).div_ceil(1 << 20).min(96);
    let mut kv = pb::kv_client::KvClient::new(channel(&server).await);
    for i in 0..count {
        kv.put(put(format!("bulk/{i}"), vec![7; 1 << 20])).await.unwrap();
    }
    let connection = channel(&server).await;
    let mut reader = tonic::client::Grpc::new(connection.clone());
    reader.ready().await.unwrap();
    let list = pb::RangeRequest { key: "bulk/".into(), range_end: "bulk0".into(), ..Default::default() };
    let (path, codec) = ("/etcdserverpb.KV/Range".parse().unwrap(), tonic_prost::ProstCodec::default());
    let mut reader = reader.max_decoding_message_size(usize::MAX);
    let mut paused = reader.server_streaming(tonic::Request::new(list), path, codec).await.unwrap();

    let bulk =
        pb::DeleteRangeRequest { key: "bulk/".into(), range_end: "bulk0".into(), ..Default::default() };
    let revision = kv.delete_range(bulk).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel(&server).await);
    maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
    let after = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(after.db_size < 2 << 20, "{}", after.db_size);

    kv.put(put("other".into(), vec![1; 100 << 10])).await.unwrap();
    let other = pb::RangeRequest { key: "other".into(), range_end: "p".into(), ..Default::default() };
    pb::kv_client::KvClient::new(connection).range(other).await.unwrap();

    let listed: pb::RangeResponse = paused.get_mut().message().await.unwrap().unwrap();
    assert_eq!(listed.kvs.len(), count);
    assert!(listed.kvs.iter().all(|pair| pair.value == vec![7; 1 << 20]));
}

#[tokio::test]
async fn a_full_database_frees_its_space_without_an_operator() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--auto-free-space", "--quota-backend-bytes=16777216"]);
    let mut kv = pb::kv_client::KvClient::new(channel(&server).await);
    let value = || vec![7; 1 << 20];
    // A single alarm may need only one of the two steps.
    let has_compacted_and_defragmented = || {
        let metrics = String::from_utf8(http(&server.address, "GET", "/metrics", "").2).unwrap();
        !metrics.contains("\netcd_debugging_mvcc_compact_revision -1\n")
            && !metrics.contains("\netcd_disk_backend_defrag_duration_seconds_count 0\n")
    };
    while !has_compacted_and_defragmented() {
        let refusal = loop {
            if let Err(refusal) = kv.put(put("same".into(), value())).await {
                break refusal;
            }
        };
        assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
        server.wait_for_line("disarmed the alarm NOSPACE");
        kv.put(put("same".into(), value())).await.unwrap();
    }
}

#[tokio::test]
async fn a_compaction_that_is_refused_as_done_is_done_before() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let channel = channel(&server).await;
    let mut kv = pb::kv_client::KvClient::new(channel.clone());
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel);
    let mut before = -1;
    for round in 0..20 {
        for i in 0..200 {
            kv.put(put(format!("key/{i}"), vec![round; 100])).await.unwrap();
        }
        let revision =
            kv.put(put("last".into(), Vec::new())).await.unwrap().into_inner().header.unwrap().revision;
        kv.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
        let refused = kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::OutOfRange, "{refused}");
        // A completed compaction stores a hash that starts at the previous compaction.
        let hash = maintenance.hash_kv(pb::HashKvRequest { revision }).await.unwrap().into_inner();
        assert_eq!((hash.compact_revision, hash.hash_revision), (before, revision));
        before = revision;
    }
}

#[tokio::test]
async fn force_new_cluster_removes_the_other_members() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut kv = pb::kv_client::KvClient::new(channel(&server).await);
    kv.put(put("kept".into(), b"value".to_vec())).await.unwrap();
    let mut cluster = pb::cluster_client::ClusterClient::new(channel(&server).await);
    let add = pb::MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:9".into()], ..Default::default() };
    assert_eq!(cluster.member_add(add).await.unwrap().into_inner().members.len(), 2);
    // The second voter never starts, so nothing can be committed.
    let _ = server.stop(rustix::process::Signal::KILL);

    let alone = Server::start(dir.path(), &["--force-new-cluster"]);
    let mut cluster = pb::cluster_client::ClusterClient::new(channel(&alone).await);
    let listed =
        cluster.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    assert_eq!(listed.members.len(), 1);
    let mut kv = pb::kv_client::KvClient::new(channel(&alone).await);
    let kept = pb::RangeRequest { key: "kept".into(), ..Default::default() };
    assert_eq!(kv.range(kept).await.unwrap().into_inner().kvs[0].value, "value");
    kv.put(put("more".into(), b"value".to_vec())).await.unwrap();
}

#[tokio::test]
async fn changes_that_would_cost_the_quorum_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut cluster = pb::cluster_client::ClusterClient::new(channel(&server).await);
    let own = cluster.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    let id = own.members[0].id;
    let refused = cluster.member_remove(pb::MemberRemoveRequest { id }).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: re-configuration failed due to not enough started members");
    let unknown = cluster.member_remove(pb::MemberRemoveRequest { id: 4711 }).await.unwrap_err();
    assert_eq!(unknown.message(), "etcdserver: member not found");
    let voter = cluster.member_promote(pb::MemberPromoteRequest { id }).await.unwrap_err();
    assert_eq!(voter.message(), "etcdserver: can only promote a learner member");
    let nobody = cluster.member_promote(pb::MemberPromoteRequest { id: 4711 }).await.unwrap_err();
    assert_eq!(nobody.message(), "etcdserver: member not found");
    let learner = pb::MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:9".into()], is_learner: true };
    let added = cluster.member_add(learner.clone()).await.unwrap().into_inner().member.unwrap();
    let behind = cluster.member_promote(pb::MemberPromoteRequest { id: added.id }).await.unwrap_err();
    assert_eq!(
        behind.message(),
        "etcdserver: can only promote a learner member which is in sync with leader"
    );
    let second = vec!["http://127.0.0.1:8".into(), "http://127.0.0.1:9".into()];
    let learner = pb::MemberAddRequest { peer_ur_ls: second, ..learner };
    let twice = cluster.member_add(learner).await.unwrap_err();
    assert_eq!(twice.message(), "etcdserver: Peer URLs already exists");
    let left = cluster.member_remove(pb::MemberRemoveRequest { id: added.id }).await.unwrap().into_inner();
    assert_eq!(left.members.len(), 1);
}

//! Tests that watchers skip no events when a damaged or diverged member ends their streams.

use pb::watch_request::RequestUnion;

use super::damage::{BALANCE, file, flip, with_balance};
use super::*;

const NODE: &str = "grpc-node-js/1.14";
const JAVA: &str = "grpc-java-netty/1.70";

/// Opens a stream with a watcher of the key `quiet`.
async fn watch_as(agent: &str, url: &str, start_revision: i64) -> tonic::Streaming<pb::WatchResponse> {
    watch_and_send(agent, url, start_revision, None).await
}

async fn watch_and_send(
    agent: &str,
    url: &str,
    start_revision: i64,
    second: Option<RequestUnion>,
) -> tonic::Streaming<pb::WatchResponse> {
    let endpoint = tonic::transport::Channel::from_shared(url.to_owned()).unwrap();
    let mut client = pb::watch_client::WatchClient::new(endpoint.user_agent(agent).unwrap().connect_lazy());
    let create = pb::WatchCreateRequest { key: "quiet".into(), start_revision, ..Default::default() };
    let requests = std::iter::once(RequestUnion::CreateRequest(create)).chain(second);
    let requests = requests.map(|it| pb::WatchRequest { request_union: Some(it) });
    client.watch(futures_util::stream::iter(requests)).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_header_is_ahead_of_the_history_that_damage_withholds() {
    let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
    for (agent, second) in [(NODE, None), ("other", None), (JAVA, Some(progress))] {
        let dir = tempfile::tempdir().unwrap();
        let member = &mut with_balance(vec![alone(dir.path())]).await[0];
        // The restart empties the write buffer.
        member.stop().await;
        member.start();
        get(member, "other").await;
        flip(&file(member, "member/snap/db"), BALANCE).await;
        let (mut responses, mut revisions) =
            (watch_and_send(agent, &member.client, 2, second).await, Vec::new());
        while let Ok(Some(response)) = responses.message().await {
            revisions.push(response.header.unwrap().revision);
        }
        assert!(revisions.is_empty(), "{agent}: {revisions:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_and_java_get_the_responses_of_etcd_for_sound_history() {
    for agent in [NODE, JAVA] {
        let dir = tempfile::tempdir().unwrap();
        let member = &with_balance(vec![alone(dir.path())]).await[0];
        let mut responses = watch_as(agent, &member.client, 2).await;
        let created = responses.message().await.unwrap().unwrap();
        assert_eq!((created.created, created.header.unwrap().revision), (true, 3), "{agent}");
        for value in ["1", "2"] {
            put(member, "quiet", value).await;
            assert_eq!(responses.message().await.unwrap().unwrap().events.len(), 1, "{agent}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_last_header_of_a_replay_is_ahead_of_its_events() {
    let dir = tempfile::tempdir().unwrap();
    let member = &alone(dir.path());
    // The large value ends the first scan.
    for (key, size) in [("quiet", 1 << 20), ("quiet", 1), ("other", 1)] {
        put(member, key, &"x".repeat(size)).await;
    }
    let mut responses = watch_as("other", &member.client, 2).await;
    for expected in [(0, 4), (1, 2), (1, 4)] {
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!((response.events.len(), response.header.unwrap().revision), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_outvoted_for_its_revision_cancels_its_watchers() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    members[0].stop().await;
    members[2].stop().await;
    let (disk, db) = (std::sync::Arc::new(stanchion_disk::RealDisk), file(&members[0], "member/snap/db"));
    let mut editor = stanchion_mvcc::RecordEditor::open(disk, &db, None).unwrap();
    editor.skip_to_revision(100).unwrap();
    editor.commit().unwrap();
    members[0].start();
    get(&members[0], "other").await;
    let proxy = crate::grpc_proxy::Proxy::of(&members[0].client, &[]);
    let mut streams = Vec::new();
    for url in [&members[0].client, &format!("http://{}", proxy.address)] {
        let mut responses = watch_as(NODE, url, 0).await;
        assert!(responses.message().await.unwrap().unwrap().created);
        streams.push(responses);
    }
    let revision = put(&members[1], "quiet", "").await;
    for responses in &mut streams {
        assert_eq!(responses.message().await.unwrap().unwrap().events.len(), 1);
    }
    members[2].start();
    for responses in &mut streams {
        let last = responses.message().await.unwrap().unwrap();
        assert_eq!((last.canceled, last.compact_revision), (true, revision));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_that_previous_pairs_divide_has_the_headers_of_its_events() {
    let dir = tempfile::tempdir().unwrap();
    let member = &alone(dir.path());
    for size in [300 << 10, 1, 1] {
        put(member, "large", &"x".repeat(size)).await;
    }
    let create = pb::WatchCreateRequest {
        key: "large".into(),
        start_revision: 3,
        prev_kv: true,
        ..Default::default()
    };
    let mut responses =
        watch_and_send("other", &member.client, 0, Some(RequestUnion::CreateRequest(create))).await;
    for expected in [(0, 4), (0, 4), (1, 3), (1, 4)] {
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!((response.events.len(), response.header.unwrap().revision), expected);
    }
}

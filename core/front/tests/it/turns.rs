//! Tests of the queues for memory and writes, with clients that stall or give up.

use std::time::Duration;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_front::Limits;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::wire::{self, ANY, DATA, END_STREAM, Frames, HEADERS};
use super::{Running, put, start, start_with};

const NEVER: Duration = Duration::from_secs(3600);
const WAITING_FOR_MEMORY: &str = r#"stanchion_client_waiting_requests{queue="memory"}"#;
const WAITING_WRITES: &str = r#"stanchion_client_waiting_requests{queue="writes"}"#;
const MESSAGE_BYTES: &str = "stanchion_client_message_bytes";

/// Starts a server with the key `large`. Its value exceeds the whole budget.
async fn small_server(patience: Duration) -> Running {
    let server =
        start_with(Limits { client_memory: 80 << 10, request_timeout: patience, ..Limits::default() }).await;
    server.kv().put(put("large", &"v".repeat(100 << 10))).await.unwrap();
    server
}

fn get(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..Default::default() }
}

async fn until(server: &Running, metric: &str, is_reached: impl Fn(u64) -> bool) {
    loop {
        let (_, page) = server.http("GET", "/metrics", "").await;
        let value = page.lines().find_map(|line| line.strip_prefix(metric)?.trim().parse().ok());
        if is_reached(value.unwrap()) {
            return;
        }
    }
}

/// Returns a connection that has requested `large` and accepts no data.
async fn not_reading(server: &Running) -> TcpStream {
    let mut silent = wire::connect(&server.address, 0).await;
    let mut frames = Frames::default();
    frames.call(1, "/etcdserverpb.KV/Range");
    frames.message(END_STREAM, 1, &get("large").encode_to_vec());
    frames.send(&mut silent).await;
    while wire::receive(&mut silent).await.0 != HEADERS {}
    silent
}

/// Returns a connection that has sent the beginning of a large request.
async fn half_sending(server: &Running) -> TcpStream {
    let mut silent = wire::connect(&server.address, ANY).await;
    let mut frames = Frames::default();
    frames.call(1, "/etcdserverpb.KV/Put");
    frames.add(DATA, 0, 1, &[0, 0, 1, 0, 0, 7]);
    frames.send(&mut silent).await;
    until(server, MESSAGE_BYTES, |bytes| bytes > 0).await;
    silent
}

#[tokio::test]
async fn large_reads_wait_for_memory_and_small_calls_do_not() {
    let server = small_server(NEVER).await;
    let silent = not_reading(&server).await;
    let mut kv = server.kv();
    let cancelled = tokio::spawn(async move { kv.range(get("large")).await });
    until(&server, WAITING_FOR_MEMORY, |waiting| waiting == 1).await;
    cancelled.abort();
    until(&server, WAITING_FOR_MEMORY, |waiting| waiting == 0).await;

    let mut kv = server.kv();
    let others = async {
        until(&server, WAITING_FOR_MEMORY, |waiting| waiting == 2).await;
        server.kv().range(get("small")).await.unwrap();
        server.kv().put(put("small", "v")).await.unwrap();
        assert_eq!(server.http("POST", "/v3/maintenance/status", "{}").await.0, 200);
        drop(silent);
    };
    let (read, (status, _), ()) = tokio::join!(
        kv.range(get("large")),
        server.http("POST", "/v3/kv/range", r#"{"key":"bGFyZ2U="}"#),
        others
    );
    assert_eq!((read.unwrap().into_inner().kvs[0].value.len(), status), (100 << 10, 200));
    until(&server, MESSAGE_BYTES, |bytes| bytes == 0).await;
}

#[tokio::test]
async fn a_stalled_transfer_loses_its_connection_when_another_one_waits() {
    let server = small_server(Duration::from_millis(10)).await;
    for is_request in [false, true] {
        until(&server, MESSAGE_BYTES, |bytes| bytes == 0).await;
        let mut silent = if is_request { half_sending(&server).await } else { not_reading(&server).await };
        server.kv().range(get("large")).await.unwrap();
        // The end may be a reset.
        let _ = silent.read_to_end(&mut Vec::new()).await;
    }
    until(&server, "stanchion_client_stalled_connections_total", |closed| closed == 2).await;
}

#[tokio::test]
async fn large_requests_with_large_responses_end_although_each_exceeds_the_budget() {
    let server = small_server(NEVER).await;
    let mut calls = JoinSet::new();
    for _ in 0..4 {
        let (mut reader, mut writer) = (server.kv(), server.kv());
        let long = pb::RangeRequest {
            key: "l".into(),
            range_end: "m".repeat(100 << 10).into(),
            ..Default::default()
        };
        calls.spawn(async move { reader.range(long).await.map(drop) });
        calls.spawn(async move { writer.put(put("large", &"w".repeat(100 << 10))).await.map(drop) });
    }
    calls.join_all().await.into_iter().for_each(Result::unwrap);
}

#[tokio::test]
async fn a_burst_of_writes_waits_while_another_prefix_and_a_compaction_pass() {
    let server = start().await;
    let (finish, finished) = tokio::sync::watch::channel(false);
    server.fake.0.lock().unwrap().hold_proposals = Some(finished);
    let mut calls = JoinSet::new();
    let mut write = |key: &'static str| {
        let mut kv = server.kv();
        calls.spawn(async move { kv.put(put(key, &"v".repeat(30 << 10))).await.map(drop) });
    };
    (0..150).for_each(|_| write("/registry/pods/a"));
    let proposed = || server.fake.0.lock().unwrap().proposed.len() as u64;
    until(&server, WAITING_WRITES, |waiting| waiting + proposed() == 150).await;
    let before = proposed();
    assert!(before < 100, "{before}");
    write("/registry/leases/a");
    let refusal = server.kv().compact(pb::CompactionRequest::default()).await.unwrap_err();
    assert_eq!(refusal.message(), "not faked");
    until(&server, WAITING_WRITES, |_| proposed() == before + 2).await;
    finish.send(true).unwrap();
    calls.join_all().await.into_iter().for_each(Result::unwrap);
}

#[tokio::test]
async fn a_cancelled_write_keeps_its_turn_until_its_result() {
    let server = start().await;
    let (finish, finished) = tokio::sync::watch::channel(false);
    server.fake.0.lock().unwrap().hold_proposals = Some(finished);
    let write = || {
        let mut kv = server.kv();
        tokio::spawn(async move { kv.put(put("k", &"v".repeat(1500 << 10))).await })
    };
    let cancelled = write();
    until(&server, WAITING_WRITES, |_| server.fake.0.lock().unwrap().proposed.len() == 1).await;
    cancelled.abort();
    until(&server, MESSAGE_BYTES, |bytes| bytes == 0).await;
    let next = write();
    until(&server, WAITING_WRITES, |waiting| waiting == 1).await;
    finish.send(true).unwrap();
    next.await.unwrap().unwrap();
}

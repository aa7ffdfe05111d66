//! Tests of the memory for clients and of the window of writes, with clients that stall or give up.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_front::{EventLoops, Front, Limits, Listener, Offer, Security, Servers};
use stanchion_observe::metrics::Metrics;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::wire::{self, ANY, DATA, END_STREAM, Frames, HEADERS, RST_STREAM, WINDOW_UPDATE};
use super::{Running, put, start, start_with};

const NEVER: Duration = Duration::from_secs(3600);
const CLOSED: &str = "stanchion_client_stalled_connections_total";
const WAITING_WRITES: &str = r#"stanchion_client_waiting_requests{queue="writes"}"#;
const MESSAGE_BYTES: &str = "stanchion_client_message_bytes";

/// Starts a server with the key `large`. Its value exceeds the memory for transfers and that for requests.
async fn small_server(patience: Duration) -> Running {
    let server =
        start_with(Limits { client_memory: 512 << 10, request_timeout: patience, ..Limits::default() }).await;
    server.kv().put(put("large", &"v".repeat(100 << 10))).await.unwrap();
    server
}

/// Starts a server that defers the range of [`list`], which has 2 MB.
async fn server_with_list() -> Running {
    let server =
        start_with(Limits { client_memory: 4 << 20, request_timeout: NEVER, ..Limits::default() }).await;
    for number in 0..100 {
        server.kv().put(put(&format!("k{number:02}"), &"v".repeat(20_000))).await.unwrap();
    }
    server
}

fn list() -> pb::RangeRequest {
    pb::RangeRequest { range_end: "l".into(), ..get("k") }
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

/// Returns a connection that has sent a request and accepts no data.
async fn not_reading(server: &Running, request: pb::RangeRequest) -> TcpStream {
    let mut silent = wire::connect(&server.address, 0).await;
    let mut frames = Frames::default();
    frames.call(1, "/etcdserverpb.KV/Range");
    frames.message(END_STREAM, 1, &request.encode_to_vec());
    frames.send(&mut silent).await;
    while wire::receive(&mut silent).await.0 != HEADERS {}
    silent
}

/// Returns a connection that has sent 100 KiB of a request of 1 MiB.
async fn half_sending(server: &Running) -> TcpStream {
    let mut silent = wire::connect(&server.address, ANY).await;
    let mut frames = Frames::default();
    frames.call(1, "/etcdserverpb.KV/Put");
    frames.add(DATA, 0, 1, &[0, 0, 16, 0, 0]);
    (0..10).for_each(|_| frames.add(DATA, 0, 1, &[7; 10 << 10]));
    frames.send(&mut silent).await;
    silent
}

/// Returns a connection that has sent 100 KiB of a message of a JSON stream.
async fn half_streaming(server: &Running) -> TcpStream {
    let mut silent = TcpStream::connect(&server.address).await.unwrap();
    let head = "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: 9999999\r\n\r\n";
    let text = format!(r#"{head}{{"create_request":{{"key":"{}"#, "A".repeat(100 << 10));
    silent.write_all(text.as_bytes()).await.unwrap();
    silent
}

/// Returns the body of a response with chunks.
fn joined(mut chunks: &str) -> String {
    let mut body = String::new();
    while let Some((len, rest)) = chunks.split_once("\r\n").filter(|(len, _)| *len != "0") {
        let (chunk, rest) = rest.split_at(usize::from_str_radix(len, 16).unwrap());
        body += chunk;
        chunks = &rest[2..];
    }
    body
}

#[tokio::test]
async fn a_large_json_event_is_one_chunk() {
    let server = start().await;
    let mut connection = TcpStream::connect(&server.address).await.unwrap();
    let body = r#"{"create_request":{"key":"aw=="}}"#;
    let request =
        format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(connection).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("created") {}
    server.kv().put(put("k", &"v".repeat(200 << 10))).await.unwrap();
    // The end of a chunk also ends a line.
    let mut line = String::new();
    while !line.contains("events") {
        line = lines.next_line().await.unwrap().unwrap();
    }
    assert!(line.len() > 200 << 10 && line.ends_with('}'), "{}", line.len());
}

#[tokio::test]
async fn a_large_event_does_not_wait_for_lists() {
    const WAITING_READS: &str = r#"stanchion_client_waiting_requests{queue="reads"}"#;
    let (server, mut lists) = (start().await, JoinSet::new());
    server.fake.0.lock().unwrap().hold_lists = true;
    for _ in 0..=std::thread::available_parallelism().unwrap().get().div_ceil(2) {
        let mut kv = server.kv();
        lists.spawn(async move { kv.range(list()).await });
    }
    until(&server, WAITING_READS, |waiting| waiting == 1).await;

    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let mut client = pb::watch_client::WatchClient::new(server.channel.clone());
    let requests = tokio_stream::once(pb::WatchRequest { request_union });
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    server.kv().put(put("k", &"v".repeat(200 << 10))).await.unwrap();
    tokio::select! {
        response = responses.message() => assert_eq!(response.unwrap().unwrap().events.len(), 1),
        () = until(&server, WAITING_READS, |waiting| waiting > 1) => panic!("the event waits behind the lists"),
    }
}

#[tokio::test]
async fn no_call_waits_for_clients_that_have_stopped_reading_or_sending() {
    let server = small_server(NEVER).await;
    let silent = [not_reading(&server, get("large")).await, half_sending(&server).await];
    until(&server, MESSAGE_BYTES, |bytes| bytes >= 200 << 10).await;
    assert_eq!(server.kv().range(get("large")).await.unwrap().into_inner().kvs[0].value.len(), 100 << 10);
    assert_eq!(server.http("POST", "/v3/kv/range", r#"{"key":"bGFyZ2U="}"#).await.0, 200);
    server.kv().put(put("other", &"v".repeat(100 << 10))).await.unwrap();
    drop(silent);
    until(&server, MESSAGE_BYTES, |bytes| bytes == 0).await;
}

#[tokio::test]
async fn a_connection_that_uses_up_the_memory_without_progress_is_closed() {
    let server = small_server(Duration::from_millis(500)).await;
    for kind in 0..3 {
        let mut silent = match kind {
            0 => not_reading(&server, get("large")).await,
            1 => half_sending(&server).await,
            _ => half_streaming(&server).await,
        };
        // The end may be a reset.
        let _ = silent.read_to_end(&mut Vec::new()).await;
        until(&server, CLOSED, |closed| closed > kind).await;
        until(&server, MESSAGE_BYTES, |bytes| bytes == 0).await;
    }
}

#[tokio::test]
async fn a_stream_that_uses_up_the_memory_without_progress_ends_alone() {
    const INTERNAL_ERROR: [u8; 4] = [0, 0, 0, 2];
    for patience in [NEVER, Duration::from_millis(500)] {
        let server = small_server(patience).await;
        let mut shared = wire::connect(&server.address, 0).await;
        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let mut frames = Frames::default();
        frames.call(1, "/etcdserverpb.Watch/Watch");
        frames.add(WINDOW_UPDATE, 0, 1, &ANY.to_be_bytes());
        frames.message(0, 1, &pb::WatchRequest { request_union }.encode_to_vec());
        frames.send(&mut shared).await;
        while wire::receive(&mut shared).await.0 != DATA {}

        let mut frames = Frames::default();
        frames.call(3, "/etcdserverpb.KV/Range");
        frames.message(END_STREAM, 3, &get("large").encode_to_vec());
        frames.send(&mut shared).await;
        while wire::receive(&mut shared).await.0 != HEADERS {}
        if patience != NEVER {
            assert_eq!(wire::receive(&mut shared).await, (RST_STREAM, 0, 3, INTERNAL_ERROR.into()));
            until(&server, MESSAGE_BYTES, |bytes| bytes == 0).await;
        }
        server.kv().put(put("k", &"v".repeat(70_000))).await.unwrap();
        let mut received = 0;
        while received < 70_000 {
            received += wire::receive(&mut shared).await.3.len();
        }
    }
}

#[tokio::test]
async fn the_large_rows_of_one_connection_have_a_ceiling() {
    let server = small_server(NEVER).await;
    server.kv().put(put("little", "v")).await.unwrap();
    let large = pb::RangeRequest { range_end: "m".into(), ..get("l") };
    let (mut silent, mut frames) = (wire::connect(&server.address, ANY).await, Frames::default());
    for stream in (1..600).step_by(2) {
        frames.call(stream, "/etcdserverpb.KV/Range");
        frames.message(END_STREAM, stream, &large.encode_to_vec());
    }
    frames.send(&mut silent).await;
    until(&server, MESSAGE_BYTES, |_| server.fake.0.lock().unwrap().readers.len() == 300).await;
    server.kv().range(large).await.unwrap();
    until(&server, MESSAGE_BYTES, |bytes| {
        assert!(bytes < 1 << 20, "{bytes}");
        true
    })
    .await;
}

#[tokio::test]
async fn a_large_range_arrives_in_pieces_next_to_readers_that_hold_little() {
    let server = server_with_list().await;
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(not_reading(&server, list()).await);
    }
    let in_pieces = server.kv().range(list()).await.unwrap().into_inner();
    let json = || server.http("POST", "/v3/kv/range", r#"{"key":"aw==","range_end":"bA=="}"#);
    let (_, json_in_pieces) = json().await;
    until(&server, MESSAGE_BYTES, |bytes| (1..1 << 20).contains(&bytes)).await;
    drop(silent);
    until(&server, MESSAGE_BYTES, |bytes| bytes == 0).await;

    server.fake.0.lock().unwrap().response_limit = None;
    assert_eq!(in_pieces.kvs.len(), 100);
    assert!(in_pieces == server.kv().range(list()).await.unwrap().into_inner());
    assert!(joined(&json_in_pieces) == json().await.1);
}

#[tokio::test]
async fn a_range_in_pieces_does_not_wait_for_an_unread_stream_of_its_connection() {
    let server = server_with_list().await;
    let mut connection = not_reading(&server, list()).await;
    let mut frames = Frames::default();
    frames.call(3, "/etcdserverpb.KV/Range");
    frames.add(WINDOW_UPDATE, 0, 3, &ANY.to_be_bytes());
    frames.message(END_STREAM, 3, &list().encode_to_vec());
    frames.send(&mut connection).await;
    let mut received = 0;
    while received < 2_000_000 {
        if let (DATA, _, 3, data) = wire::receive(&mut connection).await {
            received += data.len();
        }
    }
}

#[tokio::test]
async fn a_stop_waits_for_a_list_that_moves_but_not_for_an_unread_one() {
    let server = server_with_list().await;
    let backend = stanchion_member::Backend::Member(Arc::new(server.fake.clone()));
    let limits = Limits { request_timeout: NEVER, ..Limits::default() };
    let metrics = Arc::new(Metrics::new(false).unwrap());
    let mut servers =
        Servers::new(Front::new(backend, limits, metrics, EventLoops::here(), None, Vec::new()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Running { address: listener.local_addr().unwrap().to_string(), ..server };
    servers.add(Listener::Tcp(listener), Security::Plain, Offer::Everything);
    let _unread = not_reading(&server, list()).await;
    let mut moving = not_reading(&server, list()).await;
    servers.begin_stop();
    tokio::join!(async move { servers.finish(tokio::time::sleep(Duration::ZERO)).await }, async {
        for round in 0..40 {
            if round == 10 {
                TcpStream::connect(&server.address).await.expect_err("a stop closes the port at once");
            }
            let mut frames = Frames::default();
            frames.add(WINDOW_UPDATE, 0, 1, &50_000_u32.to_be_bytes());
            frames.send(&mut moving).await;
            moving.read_exact(&mut vec![0; 50_000]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}

#[tokio::test]
async fn a_range_whose_rows_fail_midway_is_no_success() {
    let server = server_with_list().await;
    server.kv().put(put("k50", "damaged")).await.unwrap();
    server.kv().range(list()).await.unwrap_err();
    let (_, chunks) = server.http("POST", "/v3/kv/range", r#"{"key":"aw==","range_end":"bA=="}"#).await;
    assert!(!chunks.ends_with("0\r\n\r\n"));
}

#[tokio::test]
async fn a_burst_of_large_requests_waits_and_none_is_refused() {
    // The budget of a member with 512 MiB.
    let server = start_with(Limits { client_memory: 256 << 20, ..Limits::default() }).await;
    let (finish, finished) = tokio::sync::watch::channel(false);
    server.fake.0.lock().unwrap().hold_proposals = Some(finished);
    let mut calls = JoinSet::new();
    for _ in 0..200 {
        let mut kv = server.kv();
        calls.spawn(async move { kv.put(put("k", &"v".repeat(400_000))).await.map(drop) });
    }
    until(&server, r#"stanchion_client_waiting_requests{queue="memory"}"#, |waiting| waiting > 112).await;
    finish.send(true).unwrap();
    calls.join_all().await.into_iter().for_each(Result::unwrap);
}

#[tokio::test]
async fn a_client_is_refused_when_its_waiting_calls_use_up_their_memory() {
    let server = start_with(Limits { client_memory: 64 << 20, ..Limits::default() }).await;
    let (finish, finished) = tokio::sync::watch::channel(false);
    server.fake.0.lock().unwrap().hold_proposals = Some(finished);
    let mut calls = JoinSet::new();
    let mut write = |key: &'static str| {
        let mut kv = server.kv();
        calls.spawn(async move { (key, kv.put(put(key, &"v".repeat(60_000))).await.map(drop)) });
    };
    (0..900).for_each(|_| write("/heavy/a"));
    let proposed = || server.fake.0.lock().unwrap().proposed.len() as u64;
    // 7/8 of 48 MiB hold 709 calls.
    until(&server, WAITING_WRITES, |waiting| waiting == 709).await;
    (0..4).for_each(|_| write("/light/a"));
    until(&server, WAITING_WRITES, |waiting| waiting == 711).await;
    assert!(proposed() < 50);
    finish.send(true).unwrap();
    for (key, result) in calls.join_all().await {
        assert!(
            result.is_ok()
                || key == "/heavy/a" && result.unwrap_err().message().ends_with("too many requests")
        );
    }
}

#[tokio::test]
async fn the_window_stays_closed_while_the_member_lags_behind_its_results() {
    let server = start().await;
    let (catch_up, caught_up) = tokio::sync::watch::channel(false);
    server.fake.0.lock().unwrap().backlog = Some(caught_up);
    let mut kv = server.kv();
    let writes = tokio::spawn(async move {
        for _ in 0..70 {
            kv.put(put("/heavy/a", &"v".repeat(1 << 20))).await.unwrap();
        }
    });
    until(&server, WAITING_WRITES, |waiting| waiting == 1).await;
    server.kv().put(put("/quiet/a", "v")).await.unwrap();
    catch_up.send(true).unwrap();
    writes.await.unwrap();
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

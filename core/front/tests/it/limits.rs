//! Tests for connections that must survive unusual client behaviour, and for the limits of connections.

use std::time::Duration;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_front::Limits;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Request;

use super::wire::{self, ANY, END_STREAM, Frames, HEADERS, RST_STREAM};
use super::{put, start, start_with};

/// Sends `frames` and a put on `stream`, and waits for the successful response.
async fn put_on(connection: &mut TcpStream, mut frames: Frames, stream: u32) {
    frames.call(stream, "/etcdserverpb.KV/Put");
    frames.message(END_STREAM, stream, &put("k", "v").encode_to_vec());
    frames.send(connection).await;
    let mut answered = false;
    loop {
        let (kind, flags, of, _) = wire::receive(connection).await;
        answered |= (kind, of) == (wire::DATA, stream);
        if (kind, of) == (HEADERS, stream) && flags & END_STREAM != 0 {
            return assert!(answered, "refusals have no message");
        }
    }
}

/// While a server is paused, deadlines of waiting calls pass. It then receives the calls together with their
/// resets.
#[tokio::test]
async fn calls_cancelled_during_a_pause_keep_the_connection_open() {
    let server = start().await;
    let mut connection = wire::connect(&server.address, ANY).await;
    let mut frames = Frames::default();
    for stream in (1..4001).step_by(2) {
        frames.call(stream, "/etcdserverpb.KV/Put");
        frames.add(RST_STREAM, 0, stream, &8u32.to_be_bytes());
    }
    put_on(&mut connection, frames, 4001).await;
}

#[tokio::test]
async fn ten_thousand_keep_alives_at_once_are_all_answered() {
    let server = start().await;
    let mut connection = wire::connect(&server.address, ANY).await;
    let mut frames = Frames::default();
    frames.call(1, "/etcdserverpb.Lease/LeaseKeepAlive");
    let ping = pb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec();
    for _ in 0..10_000 {
        frames.message(0, 1, &ping);
    }
    frames.send(&mut connection).await;
    let answer = pb::LeaseKeepAliveResponse {
        header: Some(pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 1, raft_term: 3 }),
        id: 7,
        ttl: 30,
    };
    let expected = 10_000 * (5 + answer.encoded_len());
    let mut received = 0;
    while received < expected {
        let (kind, _, _, payload) = wire::receive(&mut connection).await;
        received += if kind == wire::DATA { payload.len() } else { 0 };
    }
    assert_eq!(received, expected);
}

/// Renewals may wait for a leader while the client sends more requests.
#[tokio::test]
async fn pending_keep_alives_keep_the_connection_open() {
    let server = start().await;
    let mut connection = wire::connect(&server.address, ANY).await;
    let mut frames = Frames::default();
    server.fake.0.lock().unwrap().hold_renewals = true;
    frames.call(1, "/etcdserverpb.Lease/LeaseKeepAlive");
    for _ in 0..30_000 {
        frames.message(0, 1, &pb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec());
    }
    put_on(&mut connection, frames, 3).await;
}

#[tokio::test]
async fn large_headers_are_accepted() {
    let server = start().await;
    let mut request = Request::new(put("k", "v"));
    request.metadata_mut().insert("token", "t".repeat(1_000_000).parse().unwrap());
    server.kv().put(request).await.unwrap();

    let many: String = (0..500).map(|n| format!("X-{n}: {}\r\n", "v".repeat(2000))).collect();
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    let request = format!("GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{many}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
}

/// `nc` behaves like this.
#[tokio::test]
async fn a_half_closed_client_gets_its_response() {
    let server = start().await;
    for path in ["/health", "/version", "/metrics"] {
        let mut stream = TcpStream::connect(&server.address).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 "), "{path}: {answer}");
    }
}

#[tokio::test]
async fn connections_beyond_the_limit_wait_until_others_end() {
    let server = start_with(Limits { max_connections: 2, ..Limits::default() }).await;
    // The gRPC channel of `server` is the first connection.
    let idle = TcpStream::connect(&server.address).await.unwrap();
    let mut waiting = TcpStream::connect(&server.address).await.unwrap();
    waiting.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await.unwrap();
    for _ in 0..100 {
        server.kv().put(put("k", "v")).await.unwrap();
    }
    let mut answer = String::new();
    let early = tokio::time::timeout(Duration::ZERO, waiting.read_to_string(&mut answer)).await;
    assert!(early.is_err(), "{answer}");
    drop(idle);
    waiting.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
}

/// The member limits the memory for events, but only for those that it still holds.
#[tokio::test]
async fn events_stay_in_the_member_while_a_client_does_not_read() {
    let server = start().await;
    let mut silent = wire::connect(&server.address, 0).await;
    let key = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::watch_request::RequestUnion::CreateRequest(key);
    let mut frames = Frames::default();
    frames.call(1, "/etcdserverpb.Watch/Watch");
    frames.message(0, 1, &pb::WatchRequest { request_union: Some(create) }.encode_to_vec());
    frames.send(&mut silent).await;
    while server.fake.waiting_deliveries().is_empty() {
        tokio::task::yield_now().await;
    }
    let event = "v".repeat(100 << 10);
    for _ in 0..30 {
        server.kv().put(put("k", &event)).await.unwrap();
    }
    let mut window = Frames::default();
    window.add(wire::WINDOW_UPDATE, 0, 1, &1000u32.to_be_bytes());
    window.send(&mut silent).await;
    let mut received = 0;
    while received < 1000 {
        let (kind, _, _, payload) = wire::receive(&mut silent).await;
        received += if kind == wire::DATA { payload.len() } else { 0 };
    }
    let waiting = server.fake.waiting_deliveries();
    assert!(waiting[0] >= 27, "{waiting:?} of 30 are left");
}

/// The client could otherwise miss a write that it has made after its request.
#[tokio::test]
async fn a_watcher_starts_at_the_arrival_of_its_request_while_the_client_does_not_read() {
    let server = start().await;
    let mut silent = wire::connect(&server.address, 0).await;
    let mut frames = Frames::default();
    frames.call(1, "/etcdserverpb.Watch/Watch");
    let create = |mut frames: Frames, key: &'static str| {
        let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        frames.message(0, 1, &pb::WatchRequest { request_union }.encode_to_vec());
        frames
    };
    create(frames, "busy").send(&mut silent).await;
    while server.fake.waiting_deliveries().is_empty() {
        tokio::task::yield_now().await;
    }
    let mut arrived = 0;
    for _ in 0..5 {
        let written = server.kv().put(put("busy", &"v".repeat(100 << 10))).await.unwrap();
        arrived = written.into_inner().header.unwrap().revision;
    }
    create(Frames::default(), "late").send(&mut silent).await;
    while server.fake.waiting_deliveries().len() < 2 {
        tokio::task::yield_now().await;
    }
    server.kv().put(put("late", "v")).await.unwrap();

    let mut window = Frames::default();
    window.add(wire::WINDOW_UPDATE, 0, 1, &(1u32 << 20).to_be_bytes());
    window.send(&mut silent).await;
    let mut data = bytes::BytesMut::new();
    let mut responses = Vec::new();
    while responses.len() < 2 {
        let (kind, _, _, payload) = wire::receive(&mut silent).await;
        data.extend(payload.iter().filter(|_| kind == wire::DATA));
        while let Some(&[_, a, b, c, d]) = data.first_chunk()
            && let end = 5 + u32::from_be_bytes([a, b, c, d]) as usize
            && end <= data.len()
        {
            let response = pb::WatchResponse::decode(&data.split_to(end)[5..]).unwrap();
            responses.extend(Some(response).filter(|it| it.watch_id == 1));
        }
    }
    assert_eq!((responses[0].created, responses[0].header.unwrap().revision), (true, arrived));
    assert_eq!(responses[1].events.len(), 1);
}

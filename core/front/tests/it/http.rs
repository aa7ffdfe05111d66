//! Plain HTTP: responses to `HEAD`, and requests that are refused before their body has arrived.

use stanchion_front::{EventLoops, Limits, Offer};
use tokio::net::TcpStream;

use super::wire::{self, ANY, DATA, END_HEADERS, END_STREAM, Frames, HEADERS, RST_STREAM};
use super::{start, start_offering};

/// Sends `frames` and a ping. Returns type and flags of the frames on stream 1 before the response to the ping.
async fn frames_until_ping(mut frames: Frames, connection: &mut TcpStream) -> Vec<(u8, u8)> {
    frames.add(wire::PING, 0, 0, &[0; 8]);
    frames.send(connection).await;
    let mut received = Vec::new();
    loop {
        match wire::receive(connection).await {
            (wire::PING, ..) => return received,
            (kind, flags, 1, _) => received.push((kind, flags)),
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_response_to_head_consists_of_headers() {
    let server = start_offering(Offer::Metrics, EventLoops::here(), Limits::default()).await;
    for path in ["/metrics", "/health", "/missing"] {
        let mut connection = wire::connect(&server.address, ANY).await;
        let mut frames = Frames::default();
        frames.request(END_STREAM, 1, "HEAD", path);
        frames.send(&mut connection).await;
        let (kind, flags) = loop {
            let (kind, flags, stream, _) = wire::receive(&mut connection).await;
            if stream == 1 {
                break (kind, flags);
            }
        };
        assert_eq!((kind, flags), (HEADERS, END_HEADERS | END_STREAM), "{path}");
        assert_eq!(frames_until_ping(Frames::default(), &mut connection).await, [], "{path}");
    }
}

/// A reset would make curl 7.88 drop the response.
#[tokio::test]
async fn a_refused_request_is_not_reset_while_its_body_arrives() {
    for offer in [Offer::Everything, Offer::Metrics] {
        let server = start_offering(offer, EventLoops::here(), Limits::default()).await;
        let mut connection = wire::connect(&server.address, ANY).await;
        let mut frames = Frames::default();
        frames.request(0, 1, "POST", "/missing");
        frames.send(&mut connection).await;
        loop {
            let (kind, flags, stream, _) = wire::receive(&mut connection).await;
            assert_ne!(kind, RST_STREAM, "{offer:?}");
            if stream == 1 && flags & END_STREAM != 0 {
                break;
            }
        }
        assert_eq!(frames_until_ping(Frames::default(), &mut connection).await, [], "{offer:?}");
        let mut body = Frames::default();
        (0..20).for_each(|_| body.add(DATA, 0, 1, &[b'x'; 10_000]));
        body.add(DATA, END_STREAM, 1, &[]);
        let after = frames_until_ping(body, &mut connection).await;
        assert!(after.iter().all(|(kind, _)| *kind == wire::WINDOW_UPDATE), "{offer:?}: {after:?}");
    }
}

#[tokio::test]
async fn a_refused_upload_over_http_1_gets_its_response() {
    let server = start().await;
    let body = "x".repeat(4 << 20);
    assert_eq!(server.http("POST", "/version", &body).await.0, 405);
    assert_eq!(server.http("POST", "/v3/missing", &body).await.0, 404);
}

#[tokio::test]
async fn clients_without_a_version_are_counted_as_unknown() {
    let server = start().await;
    server.kv().put(super::put("k", "v")).await.unwrap();
    let metrics = server.http("GET", "/metrics", "").await.1;
    let line = r#"etcd_server_client_requests_total{client_api_version="unknown",type="unary"} 1"#;
    assert!(metrics.lines().any(|found| found == line), "{metrics}");
}

//! Watches that lose their connection after a progress report.

use stanchion_client::Client;
use stanchion_client::grpc::Method;
use stanchion_client::proto::watch_request::RequestUnion;
use stanchion_client::proto::{ResponseHeader, StatusRequest, StatusResponse, WatchRequest, WatchResponse};

use crate::mock::{Call, STREAMS_MAX, Server};

/// Watch id of the answers to progress requests.
const ALL_WATCHES: i64 = -1;

fn response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = Some(ResponseHeader { revision, ..Default::default() });
    WatchResponse { header, watch_id, ..Default::default() }
}

/// Confirms the creation of a watch at revision 5. Returns the call and the requested start revision.
async fn created(server: &mut Server) -> (Call, i64) {
    let mut call = server.next(Method::Watch).await;
    let Some(RequestUnion::CreateRequest(request)) = call.request::<WatchRequest>().await.request_union
    else {
        panic!("the first request creates the watch")
    };
    call.send(&WatchResponse { created: true, ..response(0, 5) });
    (call, request.start_revision)
}

#[tokio::test]
async fn watches_may_exceed_the_servers_limit_of_streams() {
    let mut server = Server::start().await;
    let client = Client::new([server.endpoint()]).unwrap();
    let mut open = Vec::new();
    for _ in 0..=STREAMS_MAX {
        let opening = async { tokio::join!(client.watch("k").open(), created(&mut server)) };
        let (watcher, (call, _)) =
            tokio::time::timeout(std::time::Duration::from_secs(20), opening).await.unwrap();
        open.push((watcher.unwrap(), call));
    }
}

#[tokio::test]
async fn progress_that_overtakes_events_does_not_move_a_watch() {
    for (version, watch_id, resumed) in [
        ("3.4.24", ALL_WATCHES, 6),
        ("3.4.25", ALL_WATCHES, 10),
        ("3.5.7", ALL_WATCHES, 6),
        ("3.5.8", ALL_WATCHES, 10),
        ("3.6.0-rc.1", ALL_WATCHES, 10),
        ("unknown", ALL_WATCHES, 6),
        // Periodic reports are in order in all versions.
        ("3.4.24", 0, 10),
    ] {
        let mut server = Server::start().await;
        let client = Client::new([server.endpoint()]).unwrap();
        let (watcher, (mut call, start)) = tokio::join!(client.watch("k").open(), created(&mut server));
        let mut watcher = watcher.unwrap();
        assert_eq!(start, 0);

        watcher.request_progress();
        let asked = call.request::<WatchRequest>().await.request_union;
        assert!(matches!(asked, Some(RequestUnion::ProgressRequest(_))));
        // The events of revisions 6 to 9 are still on their way when the connection ends.
        call.send(&response(watch_id, 9));
        let following = tokio::spawn(async move {
            loop {
                watcher.next().await.unwrap();
            }
        });
        if watch_id == ALL_WATCHES {
            let mut status = server.next(Method::Status).await;
            let StatusRequest {} = status.request().await;
            status.answer(&StatusResponse { version: version.to_owned(), ..Default::default() });
        }
        call.end();
        assert_eq!(created(&mut server).await.1, resumed, "{version}, watch id {watch_id}");
        following.abort();
    }
}

#[tokio::test]
async fn progress_reaches_a_caller_that_waits_for_less_than_a_round_trip() {
    let mut server = Server::start().await;
    let client = Client::new([server.endpoint()]).unwrap();
    let (watcher, (mut call, _)) = tokio::join!(client.watch("k").open(), created(&mut server));
    let mut watcher = watcher.unwrap();
    call.send(&response(ALL_WATCHES, 8));
    let status = tokio::select! {
        changes = watcher.next() => panic!("{changes:?} before the version"),
        status = server.next(Method::Status) => status,
    };
    status.answer(&StatusResponse { version: "3.7.0".to_owned(), ..Default::default() });
    call.send(&response(ALL_WATCHES, 9));
    tokio::select! {
        changes = watcher.next() => assert_eq!(changes.unwrap().header.revision, 9),
        _ = server.next(Method::Status) => panic!("the first answer was dropped"),
    }
}

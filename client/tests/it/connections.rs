//! Calls that share connections do not block or end each other.

use std::time::Duration;

use stanchion_client::Client;
use stanchion_client::grpc::Method;
use stanchion_client::proto::RangeResponse;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::mock::{Call, STREAMS_MAX, Server};

/// Ends a test that would hang.
const LIMIT: Duration = Duration::from_secs(60);

/// Starts more calls at once than a connection can carry, as a proxy does. Returns when the server has them all.
async fn crowd(client: &Client, server: &mut Server, method: Method) -> (JoinSet<()>, Vec<Call>) {
    let (mut tasks, mut calls) = (JoinSet::new(), Vec::new());
    for _ in 0..=STREAMS_MAX {
        let client = client.clone();
        tasks.spawn(async move {
            match method {
                Method::LeaseKeepAlive => {
                    let _stream = client.open_stream(method).await.unwrap();
                    std::future::pending::<()>().await;
                }
                Method::Observe | Method::Snapshot => {
                    client.forward_stream(method, b"", false).await.unwrap();
                }
                _ => _ = client.forward(method, b"", false).await.unwrap(),
            }
        });
    }
    for _ in 0..=STREAMS_MAX {
        calls.push(timeout(LIMIT, server.next(method)).await.expect("a call waits for a stream"));
    }
    (tasks, calls)
}

fn patient_client(server: &Server) -> Client {
    Client::new([server.endpoint()]).unwrap().with_timeout(LIMIT).awaiting_answers()
}

#[tokio::test]
async fn long_calls_do_not_block_a_read() {
    use Method::{Campaign, LeaseKeepAlive, Lock, Observe, Put, Snapshot};
    for method in [Lock, Campaign, LeaseKeepAlive, Observe, Snapshot, Put] {
        let mut server = Server::start().await;
        let client = patient_client(&server);
        let _open = crowd(&client, &mut server, method).await;
        let answer = async { server.next(Method::Range).await.answer(&RangeResponse::default()) };
        let reading = async { tokio::join!(client.forward(Method::Range, b"", false), answer) };
        timeout(LIMIT, reading).await.unwrap().0.unwrap();
    }
}

#[tokio::test]
async fn later_calls_reuse_the_further_connections() {
    let mut server = Server::start().await;
    let client = patient_client(&server);
    for _ in 0..3 {
        let (tasks, calls) = crowd(&client, &mut server, Method::Range).await;
        for call in calls {
            call.answer(&RangeResponse::default());
        }
        tasks.join_all().await;
        assert_eq!(server.accepted(), 3);
    }
}

#[tokio::test]
async fn late_answers_to_cancelled_calls_do_not_end_the_connection() {
    let mut server = Server::start().await;
    let client = patient_client(&server);
    let mut lock = client.open_stream(Method::Lock).await.unwrap();
    let waiting = server.next(Method::Lock).await;
    let cancelling = async {
        for _ in 0..200 {
            let (mut streams, mut calls) = (Vec::new(), Vec::new());
            for _ in 0..20 {
                streams.push(client.open_stream(Method::Range).await.unwrap());
            }
            for _ in 0..20 {
                calls.push(server.next(Method::Range).await);
            }
            // The answers and the cancellations cross.
            for call in calls {
                call.answer(&RangeResponse::default());
            }
            drop(streams);
        }
    };
    tokio::select! {
        ended = lock.next_bytes() => panic!("the lock has ended: {ended:?}"),
        () = cancelling => {}
    }
    waiting.answer(&());
    lock.next_bytes().await.unwrap().unwrap();
}

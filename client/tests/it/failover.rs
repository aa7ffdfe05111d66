//! Retries of a call that no server has executed.

use stanchion_client::grpc::Method;
use stanchion_client::proto::PutResponse;
use stanchion_client::{Client, Error, Kv as _, Options};

use crate::mock::Server;

const LEARNER: &str = "etcdserver: rpc not supported for learner";

#[tokio::test]
async fn a_write_that_a_learner_refuses_goes_to_another_server() {
    let (mut one, mut other) = (Server::start().await, Server::start().await);
    let client = Client::new([one.endpoint(), other.endpoint()]).unwrap();
    let (written, ()) = tokio::join!(client.put("key", "value"), async {
        // The client begins with a random endpoint.
        let (first, second) = tokio::select! {
            call = one.next(Method::Put) => (call, &mut other),
            call = other.next(Method::Put) => (call, &mut one),
        };
        first.refuse("9", LEARNER);
        second.next(Method::Put).await.answer(&PutResponse::default());
    });
    written.unwrap();
}

#[tokio::test]
async fn the_only_server_may_be_a_learner() {
    let mut server = Server::start().await;
    let client = Client::new([server.endpoint()]).unwrap();
    let (written, ()) = tokio::join!(client.put("key", "value"), async {
        server.next(Method::Put).await.refuse("9", LEARNER);
    });
    assert!(matches!(written.unwrap_err(), Error::Refused { message, .. } if message == LEARNER));
}

#[tokio::test]
async fn a_write_waits_until_the_only_server_has_started() {
    let mut server = Server::start().await;
    let client = Client::new([server.endpoint()]).unwrap();
    let (written, ()) = tokio::join!(client.put("key", "value"), async {
        server.next(Method::Put).await.refuse("14", "there is no connection available");
        server.next(Method::Put).await.answer(&PutResponse::default());
    });
    written.unwrap();
}

#[tokio::test]
async fn a_call_without_a_token_is_repeated_after_a_change_of_permissions() {
    const CHANGED: &str = "etcdserver: revision of auth store is old";
    let mut server = Server::start().await;
    let client = Client::new([server.endpoint()]).unwrap();
    let (written, ()) = tokio::join!(client.put("key", "value"), async {
        server.next(Method::Put).await.refuse("3", CHANGED);
        server.next(Method::Put).await.answer(&PutResponse::default());
    });
    written.unwrap();

    // The token of this client has become invalid, and the client cannot renew it.
    let client = Client::with_options(Options::new([server.endpoint()]).unwrap().token("t")).unwrap();
    let (written, ()) = tokio::join!(client.put("key", "value"), async {
        server.next(Method::Put).await.refuse("3", CHANGED);
    });
    assert!(matches!(written.unwrap_err(), Error::Refused { message, .. } if message == CHANGED));
}

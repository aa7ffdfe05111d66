//! Tests of the calls that another member forwards.

use stanchion_front::Servers;
use stanchion_member::{Backend, Tunnel, TunnelClient};

use super::*;

#[tokio::test]
async fn a_blocked_substitute_ends_the_watch_streams_of_all_clients() {
    let (fake, metrics) = (Fake::new(), Arc::new(Metrics::new(false).unwrap()));
    let backend = Backend::Member(Arc::new(fake.clone()));
    let front = Front::new(backend, Limits::default(), metrics, EventLoops::here(), None, Vec::new());
    let mut servers = Servers::new(front.clone());
    servers.add_tunnels();
    let admit = fake.0.lock().unwrap().tunnels.take().unwrap()().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let stream = Box::new(listener.accept().await.unwrap().0);
        admit(Tunnel { client: TunnelClient::default(), stream });
    });

    let mut client = pb::watch_client::WatchClient::new(Channel::from_shared(url).unwrap().connect_lazy());
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut responses = client.watch(tokio_stream::iter([create])).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);

    fake.0.lock().unwrap().diversion = Some(Diversion { substitute: None, is_blocked: true });
    front.follow_condition().await;
    let end = async {
        loop {
            match responses.message().await {
                Ok(progress) => assert!(progress.unwrap().events.is_empty()),
                Err(status) => break status.code(),
            }
        }
    };
    assert_eq!(tokio::time::timeout(std::time::Duration::from_secs(60), end).await, Ok(Code::Unavailable));
}

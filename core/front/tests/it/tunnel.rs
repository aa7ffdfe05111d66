//! Tests of the calls that another member forwards.

use stanchion_front::Servers;
use stanchion_member::{Backend, Tunnel, TunnelClient};

use super::*;

fn member() -> (Fake, Arc<Front>, Servers) {
    let (fake, metrics) = (Fake::new(), Arc::new(Metrics::new(false).unwrap()));
    let backend = Backend::Member(Arc::new(fake.clone()));
    let front = Front::new(backend, Limits::default(), metrics, EventLoops::here(), None, Vec::new());
    let mut servers = Servers::new(front.clone());
    servers.add_tunnels();
    (fake, front, servers)
}

#[tokio::test]
async fn a_waiter_at_a_blocked_member_gets_the_lock_only_if_it_owns_it_at_the_substitute() {
    for has_expired in [false, true] {
        let ((fake, front, _servers), (substitute, _, _its_servers)) = (member(), member());
        fake.0.lock().unwrap().tunnels = substitute.0.lock().unwrap().tunnels.take();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (_stop, stopped) = tokio::sync::watch::channel(false);
        tokio::spawn(serve(front.clone(), Listener::Tcp(listener), Offer::Everything, stopped));
        let mut client = lk::lock_client::LockClient::new(Channel::from_shared(url).unwrap().connect_lazy());
        let request = |lease| lk::LockRequest { name: "l".into(), lease };
        client.lock(request(1)).await.unwrap();
        let second = tokio::spawn(async move { client.lock(request(2)).await });
        while fake.0.lock().unwrap().keys.len() < 2 {
            tokio::task::yield_now().await;
        }

        substitute.0.lock().unwrap().keys = fake.0.lock().unwrap().keys.clone();
        fake.0.lock().unwrap().diversion = Some(Diversion { substitute: Some(2), is_blocked: true });
        front.follow_condition().await;
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        assert!(!second.is_finished());
        substitute.0.lock().unwrap().keys.retain(|key, _| key == "l/2" && !has_expired);
        assert_eq!(second.await.unwrap().is_err(), has_expired);
        assert_eq!(substitute.0.lock().unwrap().proposed, []);
    }
}

#[tokio::test]
async fn a_blocked_substitute_ends_the_watch_streams_of_all_clients() {
    let (fake, front, _servers) = member();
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

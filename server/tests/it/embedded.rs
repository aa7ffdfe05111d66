//! Tests of members inside this process. `tests/process.rs` has those that observe the whole process.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use stanchion_server::Embedded;
use stanchion_server::client::proto::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, MemberAddRequest, MemberListRequest,
    MemberRemoveRequest, StatusRequest,
};
use stanchion_server::client::{Client, Code, Kv as _};
use stanchion_server::config::words::{AuditLogEvents, InitialClusterState};
use stanchion_server::embedded::{Builder, Error, FreePort};
use stanchion_server::http::Response;

use crate::system::process::{TIMEOUT, http};

const ANY_PORT: [&str; 1] = ["http://127.0.0.1:0"];

fn alone(dir: &Path) -> Builder {
    Embedded::builder().data_dir(dir.join("data"))
}

/// Returns a client that tolerates a busy machine.
fn waiting_client(member: &Embedded) -> Client {
    member.client().with_timeout(TIMEOUT)
}

async fn value(client: &Client, key: &str) -> String {
    String::from_utf8(client.get(key).await.unwrap().kvs.remove(0).value.into()).unwrap()
}

fn address(member: &Embedded) -> String {
    member.client_urls()[0].strip_prefix("http://").unwrap().to_owned()
}

#[tokio::test]
async fn a_member_without_ports_keeps_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path()).start().await.unwrap();
    assert!(member.client_urls().is_empty() && member.config().listen_peer_urls.is_empty());
    let client = waiting_client(&member);
    let mut watcher = client.watch("greeting").open().await.unwrap();
    client.put("greeting", "hello").await.unwrap();
    assert_eq!(watcher.next().await.unwrap().events.len(), 1);
    member.stop().await.unwrap();

    // Clients fail at once, and keep nothing locked.
    assert_eq!(client.get("greeting").await.unwrap_err().to_string(), "the member has stopped");
    assert_eq!(watcher.next().await.unwrap_err().code(), Some(Code::FailedPrecondition));
    let member = alone(dir.path()).start().await.unwrap();
    assert_eq!(value(&waiting_client(&member), "greeting").await, "hello");
    member.stop().await.unwrap();
}

#[tokio::test]
async fn port_0_is_assigned_advertised_and_released() {
    let dir = tempfile::tempdir().unwrap();
    let member =
        alone(dir.path()).listen_client_urls(ANY_PORT).listen_peer_urls(ANY_PORT).start().await.unwrap();
    let client = Client::new(member.client_urls()).unwrap().with_timeout(TIMEOUT);
    let listed = client.call(&MemberListRequest { linearizable: true }).await.unwrap().members.remove(0);
    assert_eq!(listed.client_ur_ls, member.client_urls());
    assert_eq!(listed.peer_ur_ls, [member.config().listen_peer_urls[0].to_string()]);
    assert!(!listed.peer_ur_ls[0].ends_with(":0"));
    let address = address(&member);
    // The closed connection keeps the system from assigning the port to another test.
    let _idle = TcpStream::connect(&address).unwrap();
    member.stop().await.unwrap();
    TcpListener::bind(address).unwrap();
}

#[tokio::test]
async fn a_failed_start_names_its_cause_and_keeps_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("http://{}", taken.local_addr().unwrap());
    let hello = |_, _| async { Response::new("") };
    let new = || alone(dir.path());
    for (builder, expected) in [
        (new().listen_client_urls([taken]), "choose another port"),
        (new().listen_client_urls(["127.0.0.1:0"]), "listen-client-urls"),
        (new().election_timeout(Duration::from_millis(1)), "--election-timeout[1ms]"),
        (new().initial_cluster([("a", "http://127.0.0.1:1")]), "`initial_cluster` needs `listen_peer_urls`"),
        (new().listen_client_urls(ANY_PORT).advertise_client_urls(ANY_PORT), "cannot be advertised"),
        (new().route("/v3/kv/put", hello), "hides paths of the server"),
        (new().route("/", hello), "hides paths of the server"),
        (new().route("app", hello), "must begin with /"),
        (new().route("/app/{id}", hello), "must be a plain path"),
        (new().route("/app", hello).route("/app", hello), "has two handlers"),
        (new().route("/app", hello), "need `listen_client_urls`"),
    ] {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!dir.path().join("data").exists(), "{error}");
    }
    let first = new().start().await.unwrap();
    let second = new().start().await.unwrap_err();
    assert!(matches!(&second, Error::Start(text) if text.contains("locked")), "{second}");
    waiting_client(&first).put("still", "served").await.unwrap();
    first.stop().await.unwrap();
}

#[tokio::test]
async fn a_member_that_stops_is_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path()).start().await.unwrap();
    member.begin_stop();
    assert_eq!(member.ready().await, Err(Error::Stopped));
    member.stop().await.unwrap();
}

#[tokio::test]
async fn a_member_stops_while_it_waits_for_a_majority() {
    let dir = tempfile::tempdir().unwrap();
    let [own, other] = [(); 2].map(|()| FreePort::reserve().unwrap());
    let builder = alone(dir.path()).name("a").listen_peer_urls([own.url()]).socket_reuse_port(true);
    let builder = builder.initial_cluster([("a", own.url()), ("b", other.url())]);
    for opens_its_data in [false, true, true] {
        let member = builder.clone().spawn().unwrap();
        while opens_its_data && !dir.path().join("data/member/wal").exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        member.begin_stop();
        assert_eq!(member.ready().await, Err(Error::Stopped));
        assert_eq!(member.stop().await, Ok(()));
    }
}

#[tokio::test]
async fn a_member_joins_and_learns_of_its_removal() {
    let dir = tempfile::tempdir().unwrap();
    let first = alone(dir.path()).name("a").listen_peer_urls(ANY_PORT).start().await.unwrap();
    let (client, port) = (waiting_client(&first), FreePort::reserve().unwrap());
    client.put("key", "old").await.unwrap();
    client.call(&MemberAddRequest { peer_ur_ls: vec![port.url()], is_learner: true }).await.unwrap();
    let second = Embedded::builder()
        .name("b")
        .data_dir(dir.path().join("b"))
        .listen_peer_urls([port.url()])
        .socket_reuse_port(true)
        .initial_cluster([("a", first.config().listen_peer_urls[0].to_string()), ("b", port.url())])
        .initial_cluster_state(InitialClusterState::Existing);
    let second = second.start().await.unwrap();
    assert_eq!(waiting_client(&second).get("key").serializable().await.unwrap().kvs[0].value, "old");
    let id = waiting_client(&second).call(&StatusRequest {}).await.unwrap().header.unwrap().member_id;
    client.call(&MemberRemoveRequest { id }).await.unwrap();
    assert_eq!(second.ended().await, Err(Error::Removed));
    assert_eq!(second.stop().await, Err(Error::Removed));
    first.stop().await.unwrap();
}

#[tokio::test]
async fn routes_share_the_client_port() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path())
        .listen_client_urls(ANY_PORT)
        .max_request_bytes(1000)
        .route("/app/", async |request, client| {
            client.put(request.uri().path(), request.body().clone()).await.unwrap();
            Response::builder().status(201).body("stored").unwrap()
        })
        .route("/app/name", async |_, _| Response::new("exact"))
        .start()
        .await
        .unwrap();
    let post = |path: &str, body: &str| {
        let rest = format!("Content-Length: {}\r\n\r\n{body}", body.len());
        let (status, _, body) = http(&address(&member), "POST", path, &rest);
        (status, String::from_utf8(body).unwrap())
    };
    assert_eq!(post("/app/color", "red"), (201, "stored".to_owned()));
    assert_eq!(value(&waiting_client(&member), "/app/color").await, "red");
    assert_eq!(post("/app/name", ""), (200, "exact".to_owned()));
    assert_eq!(
        post("/app/long", &"x".repeat(1001)),
        (413, "the body is longer than 1000 bytes\n".to_owned())
    );
    assert_eq!(post("/application", "").0, 404);
    assert_eq!(http(&address(&member), "GET", "/health", "").0, 200);
    member.stop().await.unwrap();
    alone(dir.path()).start().await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn the_own_client_needs_the_same_permissions_as_others() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path()).bcrypt_cost(4).start().await.unwrap();
    let (client, root) = (waiting_client(&member), || "root".to_owned());
    client
        .call(&AuthUserAddRequest { name: root(), password: "secret".into(), ..Default::default() })
        .await
        .unwrap();
    client.call(&AuthUserGrantRoleRequest { user: root(), role: root() }).await.unwrap();
    client.call(&AuthEnableRequest {}).await.unwrap();
    assert_eq!(client.put("key", "").await.unwrap_err().to_string(), "etcdserver: user name is empty");
    let options = member.client_options().user("root", "secret").request_timeout(TIMEOUT);
    Client::with_options(options).unwrap().put("key", "").await.unwrap();
    member.stop().await.unwrap();
}

#[tokio::test]
async fn members_have_their_own_metrics_and_audit_logs() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut members = Vec::new();
    for dir in &dirs {
        let builder = alone(dir.path()).listen_client_urls(ANY_PORT).audit_log(dir.path().join("audit"));
        members.push(builder.audit_log_events(AuditLogEvents::Writes).start().await.unwrap());
    }
    for (puts, member) in (1..).zip(&members) {
        for _ in 0..puts {
            waiting_client(member).put("key", "").await.unwrap();
        }
    }
    for ((puts, member), dir) in (1..).zip(members).zip(&dirs) {
        let metrics = String::from_utf8(http(&address(&member), "GET", "/metrics", "").2).unwrap();
        assert!(metrics.contains(&format!("\netcd_mvcc_put_total {puts}\n")), "{metrics}");
        member.stop().await.unwrap();
        assert_eq!(std::fs::read_to_string(dir.path().join("audit")).unwrap().lines().count(), puts);
    }
}

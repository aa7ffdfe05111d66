//! Tests of the client library against clusters with failing members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use stanchion_client::compare::{self, Relation};
use stanchion_client::naming::{Endpoint, Endpoints, Service};
use stanchion_client::proto::EventType;
use stanchion_client::sync::{
    Barrier, DoubleBarrier, Election, Isolation, Mutex, PriorityQueue, Queue, RwLock, stm,
};
use stanchion_client::wrap::{Leasing, Namespace, Ordered};
use stanchion_client::{Client, Error, Kv as _, Options, op};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::*;

/// Timeout that exceeds any stall of a busy machine.
const LONG: Duration = Duration::from_secs(60);

/// Creates a client of all members with long timeouts for busy machines.
fn client_of(members: &[Member]) -> Client {
    let endpoints = members.iter().map(|member| &member.client);
    Client::with_options(Options::new(endpoints).unwrap().request_timeout(SOON)).unwrap()
}

/// Waits until a counter has grown by `more`. Tests use it to cause failures only while work is done.
async fn growth(counter: &mut watch::Receiver<usize>, more: usize) {
    let goal = *counter.borrow() + more;
    let grown = tokio::time::timeout(SOON, counter.wait_for(|count| *count >= goal)).await;
    assert!(grown.is_ok_and(|count| count.is_ok()), "nothing is done any more");
}

/// Waits until this number of keys begins with `prefix`.
async fn number_of_keys(client: &Client, prefix: &str, count: i64) {
    eventually("the number of keys", async || {
        (client.get(prefix).prefix().count_only().await.unwrap().count == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_of_every_kind_are_answered() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let client = client_of(&members);

    for key in ["a/1", "a/2", "b/1"] {
        client.put(key, "old").await.unwrap();
    }
    let below = client.get("a/").prefix().keys_only().await.unwrap();
    assert_eq!(below.kvs.iter().map(|kv| &kv.key[..]).collect::<Vec<_>>(), [b"a/1", b"a/2"]);
    assert_eq!(client.get("").prefix().count_only().await.unwrap().count, 3);
    let before = client.put("a/1", "new").prev_kv().await.unwrap().prev_kv.unwrap();
    assert_eq!(before.value, "old");
    assert_eq!(client.get("a/1").revision(before.mod_revision).await.unwrap().kvs[0].value, "old");

    let swap = |from: &'static str| {
        let txn = client.txn().when([compare::value("a/1", Relation::Equal, from)]);
        txn.then(op::put("a/1", "newest")).then(op::delete("b/").prefix()).or_else(op::get("a/1"))
    };
    assert!(!swap("old").await.unwrap().succeeded);
    assert!(swap("new").await.unwrap().succeeded);
    assert_eq!(client.delete("a").range_end("c").prev_kv().await.unwrap().deleted, 2);

    let refused = client.put("", "").await.unwrap_err();
    assert_eq!(refused.to_string(), "etcdserver: key is not provided");
    assert!(!refused.may_have_happened());
    let large = client.put("large", vec![0; 3 << 20]).await.unwrap_err();
    assert!(large.to_string().starts_with("trying to send message larger than max"), "{large}");

    // No process listens on this port.
    let port = ports(1)[0];
    let options =
        Options::new([format!("127.0.0.1:{port}")]).unwrap().request_timeout(Duration::from_millis(300));
    let client = Client::with_options(options).unwrap();
    // On a busy machine, the time can end within an attempt. Its result is then unknown.
    let unreachable = eventually("a certain failure", async || {
        Some(client.put("k", "v").await.unwrap_err()).filter(|error| !error.may_have_happened())
    })
    .await;
    assert!(unreachable.to_string().contains(&port.to_string()), "{unreachable}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_have_no_gap_and_no_duplicate_while_members_fail() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    let client = client_of(&members);
    let done = Arc::new(AtomicBool::new(false));
    let (count, mut acknowledged) = watch::channel(0);

    let mut watchers = JoinSet::new();
    for _ in 0..20 {
        let mut watcher = client.watch("n/").prefix().open().await.unwrap();
        watchers.spawn(async move {
            let mut seen: Vec<(i64, String)> = Vec::new();
            loop {
                for event in watcher.next().await.unwrap().events {
                    assert_eq!(event.r#type(), EventType::Put);
                    let kv = event.kv.unwrap();
                    if kv.key == "n/end" {
                        return seen;
                    }
                    seen.push((kv.mod_revision, String::from_utf8_lossy(&kv.key).into_owned()));
                }
            }
        });
    }
    let writer = tokio::spawn({
        let (client, done) = (client.clone(), done.clone());
        async move {
            let mut written = Vec::new();
            for number in 0.. {
                if done.load(Ordering::Acquire) {
                    break;
                }
                let key = format!("n/{number}");
                // Only writes with a known result are checked.
                if let Ok(put) = client.put(key.as_str(), "").await {
                    written.push((put.header.unwrap().revision, key));
                    count.send_replace(written.len());
                }
            }
            written
        }
    });
    for at in 0..members.len() {
        growth(&mut acknowledged, 5).await;
        members[at].kill();
        growth(&mut acknowledged, 5).await;
        members[at].start();
        agreed_leader(&members).await;
    }
    let leader = agreed_leader(&members).await;
    let pid = Pid::from_child(&members[leader].process.as_ref().unwrap().child);
    kill_process(pid, Signal::STOP).unwrap();
    // The others elect a leader, and the client finds it.
    growth(&mut acknowledged, 5).await;
    kill_process(pid, Signal::CONT).unwrap();
    done.store(true, Ordering::Release);

    let written = writer.await.unwrap();
    assert!(written.len() > 20, "{}", written.len());
    eventually("the last write", async || client.put("n/end", "").await.ok()).await;
    let mut views = watchers.join_all().await;
    let first = views.pop().unwrap();
    assert!(first.is_sorted_by(|one, other| one.0 < other.0));
    assert!(written.iter().all(|write| first.binary_search(write).is_ok()));
    assert!(views.iter().all(|view| *view == first));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_session_holds_a_lock_while_members_fail() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    let (held, newest) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicI64::new(0)));
    let done = Arc::new(AtomicBool::new(false));
    let (count, mut rounds) = watch::channel(0);
    let mut workers = JoinSet::new();
    for _ in 0..5 {
        let client = client_of(&members);
        let (held, newest, done, count) = (held.clone(), newest.clone(), done.clone(), count.clone());
        workers.spawn(async move {
            let lease = client.lease(LONG).await.unwrap();
            while !done.load(Ordering::Acquire) {
                let Ok(guard) = Mutex::new(&lease, "lock").lock().await else { continue };
                assert!(!held.swap(true, Ordering::AcqRel), "two sessions hold the lock");
                assert!(newest.swap(guard.fencing_token(), Ordering::AcqRel) < guard.fencing_token());
                // The condition holds even if the response is lost.
                let guarded = client.txn().when([guard.is_held()]).then(op::put("holder", "")).repeatable();
                assert!(guarded.await.unwrap().succeeded);
                held.store(false, Ordering::Release);
                count.send_modify(|count| *count += 1);
                // Without a response, the client deletes the key in the background.
                let _ = guard.unlock().await;
            }
            assert!(lease.is_alive());
        });
    }
    for at in 0..members.len() {
        growth(&mut rounds, 5).await;
        members[at].kill();
        growth(&mut rounds, 5).await;
        members[at].start();
        agreed_leader(&members).await;
    }
    done.store(true, Ordering::Release);
    workers.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_coordinate() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let client = client_of(&members);
    let first = client.lease(LONG).await.unwrap();
    let second = client.lease(LONG).await.unwrap();

    let guard = Mutex::new(&first, "m").lock().await.unwrap();
    assert!(matches!(Mutex::new(&second, "m").try_lock().await, Err(Error::Locked)));
    let depends = client.txn().when([guard.is_held()]).then(op::put("result", "1"));
    assert!(depends.await.unwrap().succeeded);
    // A canceled wait must not leave a key behind.
    let mutex = Mutex::new(&second, "m");
    tokio::select! {
        lock = mutex.lock() => panic!("{lock:?}"),
        () = number_of_keys(&client, "m/", 2) => {}
    }
    number_of_keys(&client, "m/", 1).await;
    guard.unlock().await.unwrap();
    mutex.try_lock().await.unwrap().unlock().await.unwrap();

    let lock = RwLock::new(&first, "rw");
    let (one, other) = (lock.read().await.unwrap(), RwLock::new(&second, "rw").read().await.unwrap());
    let writer = RwLock::new(&second, "rw");
    let mut writing = std::pin::pin!(writer.write());
    tokio::select! {
        lock = &mut writing => panic!("{lock:?}"),
        () = number_of_keys(&client, "rw/write", 1) => {}
    }
    one.unlock().await.unwrap();
    other.unlock().await.unwrap();
    writing.await.unwrap().unlock().await.unwrap();

    let election = Election::new(&client, "e");
    assert!(matches!(election.leader().await, Err(Error::NoLeader)));
    let mut observer = election.observe();
    let mut leadership = election.campaign(&first, "one").await.unwrap();
    assert_eq!(observer.next().await.unwrap().value, "one");
    leadership.proclaim("uno").await.unwrap();
    assert_eq!(observer.next().await.unwrap().value, "uno");
    let (next, resigned) = tokio::join!(election.campaign(&second, "two"), leadership.resign());
    resigned.unwrap();
    assert_eq!(observer.next().await.unwrap().value, "two");
    next.unwrap().resign().await.unwrap();

    let (queue, urgent) = (Queue::new(&client, "q"), PriorityQueue::new(&client, "p"));
    let popped = tokio::join!(queue.pop(), queue.push("a"));
    assert_eq!(popped.0.unwrap(), b"a");
    for (value, priority) in [("later", 5), ("now", 1), ("then", 1)] {
        urgent.push(value, priority).await.unwrap();
    }
    for value in ["now", "then", "later"] {
        assert_eq!(urgent.pop().await.unwrap(), value.as_bytes());
    }

    let barrier = Barrier::new(&client, "b");
    barrier.hold().await.unwrap();
    assert!(matches!(barrier.hold().await, Err(Error::Locked)));
    let (waited, released) = tokio::join!(barrier.wait(), barrier.release());
    waited.unwrap();
    released.unwrap();
    let (mut left, mut right) = (DoubleBarrier::new(&first, "d", 2), DoubleBarrier::new(&second, "d", 2));
    let entered = tokio::join!(left.enter(), right.enter());
    entered.0.and(entered.1).unwrap();
    let gone = tokio::join!(left.leave(), right.leave());
    gone.0.and(gone.1).unwrap();
    assert_eq!(client.get("d/").prefix().await.unwrap().kvs, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_whose_lease_was_revoked_gets_no_turn() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let client = client_of(&members);
    let first = client.lease(LONG).await.unwrap();
    let second = client.lease(LONG).await.unwrap();
    let election = Election::new(&client, "e");
    let guard = Mutex::new(&first, "m").lock().await.unwrap();
    let writing = RwLock::new(&first, "rw").write().await.unwrap();
    let leadership = election.campaign(&first, "one").await.unwrap();

    let (mutex, lock) = (Mutex::new(&second, "m"), RwLock::new(&second, "rw"));
    let (locked, reading, elected, ()) =
        tokio::join!(mutex.lock(), lock.read(), election.campaign(&second, "two"), async {
            for prefix in ["m/", "rw/", "e/"] {
                number_of_keys(&client, prefix, 2).await;
            }
            // The client learns of this only with the next renewal.
            client.call(&stanchion_client::proto::LeaseRevokeRequest { id: second.id() }).await.unwrap();
            guard.unlock().await.unwrap();
            writing.unlock().await.unwrap();
            leadership.resign().await.unwrap();
        });
    assert!(matches!(locked, Err(Error::LeaseLost { .. })), "{locked:?}");
    assert!(matches!(reading, Err(Error::LeaseLost { .. })), "{reading:?}");
    assert!(matches!(elected, Err(Error::LeaseLost { .. })), "{elected:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_transactions_lose_no_update() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let client = client_of(&members);
    let mut workers = JoinSet::new();
    for isolation in [Isolation::SerializableSnapshot, Isolation::Serializable, Isolation::RepeatableReads] {
        for _ in 0..4 {
            let client = client.clone();
            workers.spawn(async move {
                for _ in 0..10 {
                    let count = stm(&client, isolation, async |keys| {
                        let count = keys
                            .get("count")
                            .await?
                            .map_or(0, |value| std::str::from_utf8(&value).unwrap().parse::<u32>().unwrap());
                        keys.put("count", (count + 1).to_string());
                        Ok(count + 1)
                    });
                    count.await.unwrap();
                }
            });
        }
    }
    workers.join_all().await;
    assert_eq!(client.get("count").await.unwrap().kvs[0].value, "120");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrappers_keep_their_promises() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let client = client_of(&members);

    let space = Namespace::new(client.clone(), "space/");
    let mut watcher = space.watch("").prefix().open().await.unwrap();
    space.put("k", "v").await.unwrap();
    assert_eq!(watcher.next().await.unwrap().events[0].kv.as_ref().unwrap().key, "k");
    assert_eq!(client.get("space/k").await.unwrap().kvs[0].value, "v");
    let ordered = Ordered::new(client.clone());
    assert_eq!(ordered.get("space/k").serializable().await.unwrap().kvs[0].value, "v");

    let cache = client.cache("space/", |kv| kv.value.len()).await.unwrap();
    assert_eq!(cache.get("space/k").as_deref(), Some(&1));
    let written = space.put("k", "longer").await.unwrap().header.unwrap().revision;
    client.delete("space/none").await.unwrap();
    cache.reached(written).await;
    assert_eq!(cache.get("space/k").as_deref(), Some(&6));

    let owner = Leasing::new(client.clone(), "owners/", LONG);
    let other = Leasing::new(client.clone(), "owners/", LONG);
    owner.put("shared", "1").await.unwrap();
    assert_eq!(owner.get("shared").await.unwrap().kvs[0].value, "1");
    assert_eq!(client.get("owners/").prefix().count_only().await.unwrap().count, 1);
    other.put("shared", "2").await.unwrap();
    assert_eq!(owner.get("shared").await.unwrap().kvs[0].value, "2");
    assert_eq!(other.delete("shared").await.unwrap().deleted, 1);
    assert_eq!(owner.get("shared").await.unwrap().kvs, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_a_lease_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = [alone(dir.path())];
    let client = client_of(&members);
    // The client learns of a foreign revocation with the next renewal, after a third of this time.
    let revoked = client.lease(Duration::from_secs(6)).await.unwrap();
    let lease = client.lease(Duration::from_secs(3)).await.unwrap();
    assert!(matches!(client.lease(Duration::ZERO).await, Err(Error::Invalid(_))));
    client.call(&stanchion_client::proto::LeaseRevokeRequest { id: revoked.id() }).await.unwrap();
    revoked.lost().await;
    assert!(matches!(client.keep_lease(revoked.id()).await, Err(Error::LeaseLost { .. })));

    members[0].kill();
    lease.lost().await;
    assert!(!lease.is_alive());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_renewed_and_large_answers_read() {
    use stanchion_client::proto as pb;

    let dir = tempfile::tempdir().unwrap();
    let mut members = [alone(dir.path())];
    let open = client_of(&members);
    let large = vec![b'x'; 1 << 20];
    for part in 0..8 {
        open.put(format!("large/{part}"), large.clone()).await.unwrap();
    }
    assert_eq!(open.get("large/").prefix().await.unwrap().kvs.len(), 8);

    let root = || "root".to_owned();
    open.call(&pb::AuthRoleAddRequest { name: root() }).await.unwrap();
    let user = pb::AuthUserAddRequest { name: root(), password: root(), ..Default::default() };
    open.call(&user).await.unwrap();
    open.call(&pb::AuthUserGrantRoleRequest { user: root(), role: root() }).await.unwrap();
    open.call(&pb::AuthEnableRequest {}).await.unwrap();
    let options = Options::new([&members[0].client]).unwrap().request_timeout(SOON);
    let client = Client::with_options(options.user("root", "root")).unwrap();
    let mut watcher = client.watch("k").open().await.unwrap();
    let lease = client.lease(LONG).await.unwrap();
    for round in 0..3 {
        client.put("k", round.to_string()).lease(lease.id()).await.unwrap();
        assert_eq!(watcher.next().await.unwrap().events.len(), 1);
        // The server refuses the token after a change of the auth revision, and forgets it after a restart.
        client.call(&pb::AuthRoleAddRequest { name: format!("role{round}") }).await.unwrap();
        client.get("k").await.unwrap();
        members[0].kill();
        members[0].start();
        client.get("k").await.unwrap();
    }
    lease.revoke().await.unwrap();
    assert_eq!(watcher.next().await.unwrap().events[0].r#type(), EventType::Delete);
    assert!(open.get("k").await.is_err());
}

/// The responses of a member to pings.
#[derive(Clone, Copy, Debug, Default)]
struct Pings {
    answered: usize,
    /// The member has ended a connection because of its pings.
    refused: bool,
}

/// Header of the HTTP/2 frame that answers a ping.
const PING_ANSWER: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0";

/// Forwards connections to a member. Returns the address for clients.
async fn forwarded(member: &Member) -> (String, watch::Receiver<Pings>) {
    let target = member.client.trim_start_matches("http://").to_owned();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (seen, pings) = watch::channel(Pings::default());
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (mut from_client, mut to_client) = near.into_split();
            let far = tokio::net::TcpStream::connect(&target).await.unwrap();
            let (mut from_member, mut to_member) = far.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_member).await });
            let seen = seen.clone();
            tokio::spawn(async move {
                let mut bytes = vec![0; 1 << 16];
                while let Ok(len @ 1..) = from_member.read(&mut bytes).await {
                    // The member sends each frame in one piece.
                    let count =
                        |text: &[u8]| bytes[..len].windows(text.len()).filter(|at| *at == text).count();
                    seen.send_modify(|pings| {
                        pings.answered += count(PING_ANSWER);
                        pings.refused |= count(b"too_many_pings") > 0;
                    });
                    to_client.write_all(&bytes[..len]).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    (address, pings)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_without_an_answer_do_not_cause_too_many_pings() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    let (address, mut pings) = forwarded(&members[0]).await;
    let client = Client::with_options(Options::new([address]).unwrap().request_timeout(SOON)).unwrap();
    client.put("k", "").await.unwrap();
    members[1].kill();
    members[2].kill();
    // Each overdue call asks for a ping. The member would refuse the third one that comes too early.
    for _ in 0..4 {
        let before = pings.borrow().answered;
        let next =
            tokio::time::timeout(SOON, pings.wait_for(|pings| pings.answered > before || pings.refused));
        let calls = async { while client.put("k", "").await.is_err() {} };
        tokio::select! {
            next = next => assert!(!next.expect("no ping has come").unwrap().refused, "the member has ended a connection"),
            () = calls => panic!("one member of three has written"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resolver_follows_the_endpoints_of_its_service() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let client = client_of(&members);
    let service = Service::new(&client, "web").unwrap();
    let names = |endpoints: &Endpoints| endpoints.keys().cloned().collect::<Vec<_>>();
    let mut resolver = service.resolver();
    assert!(resolver.next().await.unwrap().is_empty());

    let (lease, endpoint) = (client.lease(LONG).await.unwrap(), Endpoint::new("10.0.0.1:80"));
    Service::new(&client, "web2").unwrap().add("other", &endpoint, None).await.unwrap();
    service.add("a", &endpoint, Some(&lease)).await.unwrap();
    assert_eq!(resolver.next().await.unwrap()["a"], endpoint);
    let put = |name| op::put(service.key(name), endpoint.encode());
    client.txn().then(put("b")).then(put("c")).await.unwrap();
    assert_eq!(names(resolver.next().await.unwrap()), ["a", "b", "c"]);
    lease.revoke().await.unwrap();
    assert_eq!(names(resolver.next().await.unwrap()), ["b", "c"]);
    client.put("web/b", "no endpoint").await.unwrap();
    assert_eq!(names(resolver.next().await.unwrap()), ["c"]);
    assert_eq!(names(&service.list().await.unwrap()), ["c"]);
    service.delete("c").await.unwrap();
    assert!(resolver.next().await.unwrap().is_empty());
}

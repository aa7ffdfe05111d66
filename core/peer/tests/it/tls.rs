//! Communication over TLS.

use std::path::Path;

use stanchion_peer::{Asker, Dialler, OutgoingSnapshot, SnapshotOutcome};
use stanchion_raft::MessageType;
use stanchion_tls::{Authority, Connector, Settings};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::harness::{Event, Node, SOON, introduce, message};

/// Settings with a certificate of `authority`, which both sides require.
fn settings(authority: &Authority, name: &str) -> Settings {
    let pair = authority.issue(name, &["127.0.0.1".to_owned()]).unwrap();
    Settings {
        cert_file: pair.cert_file,
        key_file: pair.key_file,
        trusted_ca_file: authority.certificate(),
        ..Settings::default()
    }
}

fn authority(folder: &Path) -> Authority {
    Authority::new(folder).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_that_members_say_goes_over_tls() {
    let folder = tempfile::tempdir().unwrap();
    let authority = authority(folder.path());
    let (mut a, mut b) =
        (Node::secure(1, settings(&authority, "a")).await, Node::secure(2, settings(&authority, "b")).await);
    introduce(&a, &b);
    // The first message goes by POST, because no stream is open yet, and the others by streams.
    a.transport.send([message(MessageType::Vote, 1, 2, 9)]);
    assert_eq!(b.next_message().await.index, 9);
    a.until_streams_from(2).await;
    b.until_streams_from(1).await;
    for index in 0..100 {
        a.transport.send([message(MessageType::Heartbeat, 1, 2, index)]);
        assert_eq!(b.next_message().await.index, index);
        b.transport.send([message(MessageType::HeartbeatResp, 2, 1, index)]);
        assert_eq!(a.next_message().await.index, index);
    }
    a.until_observed("round trip 2").await;

    let database = vec![7; 3_000_000];
    let written = database.clone();
    a.transport.send_snapshot(OutgoingSnapshot {
        message: message(MessageType::Snap, 1, 2, 0),
        size: database.len() as u64,
        database: Box::new(move |out| out.write_all(&written)),
    });
    assert_eq!(b.next().await, Event::Stored(database));
    assert_eq!(b.next_message().await.msg_type, MessageType::Snap);
    assert_eq!(a.next().await, Event::Snapshot(2, SnapshotOutcome::Finished));

    let connector = Connector::new(settings(&authority, "c")).unwrap();
    let asker = Asker::with_dialler(SOON, Dialler { tls: Some(connector), ..Dialler::default() });
    assert_eq!(asker.version(&a.url).await.unwrap().etcdcluster, "3.7.0");
    assert_eq!(asker.hash_kv(&a.url, 0xcafe, 5).await.unwrap().hash, 3_065_152_303);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_of_another_authority_is_refused_with_a_reason() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let (ours, others) = (authority(folders[0].path()), authority(folders[1].path()));
    let node = Node::secure(1, settings(&ours, "a")).await;
    let foreign = Settings { trusted_ca_file: ours.certificate(), ..settings(&others, "b") };
    let dialler = Dialler { tls: Some(Connector::new(foreign).unwrap()), ..Dialler::default() };
    let refused = Asker::with_dialler(SOON, dialler).version(&node.url).await.unwrap_err().to_string();
    assert!(refused.contains("remote error: tls: unknown certificate authority"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_do_not_delay_others() {
    let folder = tempfile::tempdir().unwrap();
    let authority = authority(folder.path());
    let (a, mut b) =
        (Node::secure(1, settings(&authority, "a")).await, Node::secure(2, settings(&authority, "b")).await);
    let mut silent = Vec::new();
    for _ in 0..50 {
        silent.push(TcpStream::connect(b.address()).await.unwrap());
    }
    introduce(&a, &b);
    a.transport.send([message(MessageType::Vote, 1, 2, 9)]);
    assert_eq!(b.next_message().await.index, 9);
    // The connections still wait, unless ten seconds have passed on a very slow machine.
    let mut first = silent.swap_remove(0);
    b.stop().await;
    assert_eq!(first.read(&mut [0; 1]).await.unwrap_or(0), 0);
}

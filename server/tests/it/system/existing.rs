//! Tests of starts on a data directory that the configuration does not fit.

use rustix::process::Signal;

use super::process::{Server, command};
use crate::ctl_more::ctl;

#[test]
fn a_member_that_ignores_its_initial_cluster_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let alone = Server::start(dir.path(), &[]);
    assert!(!alone.said.contains("--initial-cluster is ignored"), "{}", alone.said);
    alone.stop(Signal::TERM);

    let list = "--initial-cluster=default=http://localhost:2380,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
    let server = Server::start(dir.path(), &[list]);
    let line = server.line("--initial-cluster is ignored");
    assert!(line.contains(r#""level":"warn""#) && line.contains(r#""missing-members":"b,c""#), "{line}");
    let (_, findings, _) = ctl(&server, &["doctor"], "");
    assert!(findings.contains("lists b and c") && findings.contains("[initial-cluster]"), "{findings}");
}

#[test]
fn v2_keys_prevent_the_start_until_they_are_given_up() {
    use stanchion_wal::{EntryRef, HardState, Options, Wal};

    const PUT: &[u8] = b"\x08\x07\x12\x03PUT\x1a\x04/1/a\x22\x01v";
    const DELETE: &[u8] = b"\x08\x08\x12\x06DELETE\x1a\x04/1/a";
    let with_log = |requests: &[&[u8]]| {
        let dir = tempfile::tempdir().unwrap();
        Server::start(dir.path(), &[]).stop(Signal::TERM);
        super::versions::set_versions(dir.path(), "3.5.0", None);
        let disk = std::sync::Arc::new(stanchion_disk::RealDisk);
        let log = Wal::open(disk, dir.path().join("data/member/wal"), 0, 0, Options::default()).unwrap();
        let (mut wal, found, _) = log.read_all().unwrap();
        for (request, index) in requests.iter().zip(found.last_index + 1..) {
            let state = HardState { commit: index, ..found.hard_state };
            wal.save(&state, &[EntryRef::new(index, state.term, 0, request)]).unwrap();
        }
        wal.sync().unwrap();
        dir
    };
    Server::start(with_log(&[PUT, DELETE]).path(), &[]);

    let dir = with_log(&[PUT]);
    let database = || std::fs::read(dir.path().join("data/member/snap/db")).unwrap();
    let before = database();
    let Err(refused) = Server::try_start(command(dir.path(), &["--enable-v2"])) else {
        panic!("it drops the key")
    };
    assert!(refused.output.contains("stanchion util import-v2"), "{refused:?}");
    assert!(database() == before, "the database has changed");
    Server::start(dir.path(), &["--v2-deprecation=write-only-drop-data"]);
}

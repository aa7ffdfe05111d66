//! Tests of a leader with a hanging disk: one of its threads is stopped, and all other threads continue.

use std::path::Path;
use std::time::Instant;

use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use super::*;

/// Returns the thread of a process with this name.
fn thread(process: u32, wanted: &str) -> Pid {
    let tasks = std::fs::read_dir(Path::new("/proc").join(process.to_string()).join("task")).unwrap();
    let named = |dir: &std::path::PathBuf| {
        std::fs::read_to_string(dir.join("comm")).is_ok_and(|name| name.trim() == wanted)
    };
    let dir = tasks.map(|entry| entry.unwrap().path()).find(named).expect(wanted);
    // A disk hangs only during a write. In the middle of a raft step, the thread holds a lock that others need.
    while !is_asleep(&dir) {
        std::thread::yield_now();
    }
    Pid::from_raw(dir.file_name().unwrap().to_str().unwrap().parse().unwrap())
}

/// Whether a thread waits for input. `dir` is its directory in `/proc`.
fn is_asleep(dir: &Path) -> bool {
    let stat = std::fs::read_to_string(dir.join("stat")).unwrap();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('S'))
}

/// Guard that keeps a thread stopped until it is dropped. Only the thread that attached with `ptrace` can
/// detach, so the guard has its own.
struct Still {
    go_on: Option<std::sync::mpsc::Sender<()>>,
    tracer: Option<std::thread::JoinHandle<()>>,
}

impl Still {
    fn new(thread: Pid) -> Still {
        let (go_on, wait) = std::sync::mpsc::channel::<()>();
        let (stopped, is_still) = std::sync::mpsc::channel();
        let tracer = std::thread::spawn(move || {
            ptrace::seize(thread, ptrace::Options::empty()).expect("a parent may trace its child");
            ptrace::interrupt(thread).unwrap();
            waitpid(thread, Some(WaitPidFlag::__WALL)).unwrap();
            stopped.send(()).unwrap();
            let _ = wait.recv();
            ptrace::detach(thread, None).unwrap();
        });
        is_still.recv().expect("the thread stands still");
        Still { go_on: Some(go_on), tracer: Some(tracer) }
    }
}

impl Drop for Still {
    fn drop(&mut self) {
        drop(self.go_on.take());
        if let Some(tracer) = self.tracer.take() {
            tracer.join().unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_does_not_hold_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path());
    let old = agreed_leader(&members).await;
    put(&members[old], "k", "before").await;
    let others: Vec<&Member> = (1..3).map(|n| &members[(old + n) % 3]).collect();
    let old_id = id_of(&members[old]).await;

    let hanging = Still::new(thread(members[old].pid(), "log-writer"));
    let began = Instant::now();
    // The other members can commit this write. The old leader cannot write to its log, so it resigns.
    put(others[0], "k", "during").await;
    let leader = eventually("another leader", async || {
        let seen = others[0].status().await?.leader;
        (seen != 0 && seen != old_id).then_some(seen)
    })
    .await;
    let took = began.elapsed();
    put(others[1], "k", "with another leader").await;
    members[old].until_said("this member will not lead").await;
    // This normally takes one election timeout, or several on a busy machine.
    assert!(took < SOON, "{took:?}");
    assert_eq!(get(others[0], "k").await.as_deref(), Some("with another leader"));

    drop(hanging);
    assert_eq!(get(&members[old], "k").await.as_deref(), Some("with another leader"));
    members[old].until_said("the log is written again").await;
    assert_ne!(leader, old_id);
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_answers_a_renewal_that_waits_for_a_hung_applier() {
    let dir = tempfile::tempdir().unwrap();
    let members = three_with(dir.path(), &[("avoid-sick-members", "false")]);
    let old = agreed_leader(&members).await;
    let (old, next) = (&members[old], &members[(old + 1) % 3]);
    let (lease, target_id) = (leases::grant(old, 600).await, id_of(next).await);

    let _hanging = Still::new(thread(old.pid(), "applier"));
    // Only the stopped thread takes this request, and later ones queue behind it.
    let mut client = pb::lease_client::LeaseClient::new(old.channel());
    let queued = client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys: true });
    assert!(tokio::time::timeout(Duration::from_secs(1), queued).await.is_err());
    let handover = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        MaintenanceClient::new(old.channel()).move_leader(pb::MoveLeaderRequest { target_id }).await
    };
    let (ttl, moved) = tokio::join!(basics::renewed(old, lease), handover);
    assert_eq!(ttl, Some(600), "{moved:?}");
}

//! Archives of many segments: listing in parts, merges, and reading ahead.

use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use stanchion_backup::archive::{Archive, Point};
use stanchion_backup::archiver::Next;
use stanchion_backup::format::Keys;
use stanchion_backup::name::{History, Position, Segment};
use stanchion_backup::objects::Objects;
use stanchion_backup::replay::restore;
use stanchion_backup::target::{Listed, Result, Target};
use stanchion_disk::{Disk, SimDisk};

use crate::cluster::{Cluster, restored_state};
use crate::target::Memory;

/// Number of requests in one step. At 30 ms each, one after the other, a write then waits less than 5 s.
const REQUESTS_MAX: u64 = 60;

/// Lets the archivers work for a second. No step makes many requests.
fn pass_in_short_steps(cluster: &mut Cluster) {
    cluster.now_ms += 1000;
    loop {
        let before = cluster.target.state().requests;
        let next = cluster.archive();
        let requests = cluster.target.state().requests - before;
        assert!(requests <= REQUESTS_MAX, "{requests} requests");
        if next == Next::Later {
            return;
        }
    }
}

/// A cluster with 100 segments.
fn written() -> Cluster {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.retention_ms = u64::MAX;
    cluster.restart_all();
    for _ in 0..100 {
        cluster.now_ms += 1000;
        cluster.write();
        pass_in_short_steps(&mut cluster);
    }
    cluster
}

#[test]
fn a_long_listing_does_not_hold_segments_back() {
    let mut cluster = Cluster::new(1, Keys::default());
    let history = History { began_ms: 5, cluster_id: 9 };
    for index in 1..=70_000 {
        let last = Position { index, term: 2, revision: 1, time_ms: index };
        cluster
            .target
            .state()
            .objects
            .insert(Segment { history, first: index, last }.to_string(), Bytes::new());
    }
    let before = cluster.target.state().requests;
    pass_in_short_steps(&mut cluster);
    assert!(cluster.is_green() && cluster.target.state().requests > before + 70);
}

#[test]
fn old_segments_become_one_with_the_same_states() {
    let mut cluster = written();
    let (objects, began_ms) = (cluster.objects(), cluster.log[0].time_ms);
    let points = [10_000, 77_777, 199_000].map(|after_ms| (None, Point::Time(began_ms + after_ms)));
    let states =
        |archive: &mut Archive| points.map(|point| restored_state(&objects, archive, point).unwrap());
    let mut old_listing = Archive::read(&objects).unwrap();
    let (expected, old_plan) = (states(&mut old_listing), old_listing.plan(Point::Newest).unwrap());
    cluster.now_ms += 1_000_000;
    (0..100).for_each(|_| pass_in_short_steps(&mut cluster));
    assert!(cluster.target.names("segments/").len() <= 3, "{:?}", cluster.target.names("segments/"));
    assert_eq!(states(&mut Archive::read(&objects).unwrap()), expected);
    assert_eq!(states(&mut old_listing), expected, "a restore survives a merge after its listing");
    // A restore that began again would meet the next merge, if it takes longer than segments stay.
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let at = restore(&objects, &old_plan, Point::Newest, &disk, Path::new("db"), |_| {}).unwrap();
    assert_eq!(at.revision, cluster.newest().revision);
}

/// A target that answers the read of the 50th segment only when 32 later ones have begun.
#[derive(Debug)]
struct Distant {
    objects: Arc<Memory>,
    reads: Mutex<u64>,
    has_read: Condvar,
}

impl Target for Distant {
    fn get(&self, name: &str) -> Result<Bytes> {
        if name.starts_with("segments/") {
            let mut reads = self.reads.lock().unwrap();
            *reads += 1;
            self.has_read.notify_all();
            let is_slow = self.objects.names("segments/")[49] == name;
            let waits = |reads: &mut u64| is_slow && *reads < 82;
            let (_reads, waited) =
                self.has_read.wait_timeout_while(reads, Duration::from_secs(60), waits).unwrap();
            assert!(!waited.timed_out(), "too few concurrent reads");
        }
        self.objects.get(name)
    }

    fn list_part(&self, folder: &str, after: &str) -> Result<Listed> {
        self.objects.list_part(folder, after)
    }

    fn put(&self, _: &str, _: Bytes) -> Result<()> {
        unreachable!("a restore only reads")
    }

    fn delete(&self, _: &str) -> Result<()> {
        unreachable!("a restore only reads")
    }
}

#[test]
fn a_restore_reads_ahead() {
    let cluster = written();
    let target =
        Distant { objects: cluster.target.clone(), reads: Mutex::default(), has_read: Condvar::new() };
    let objects = Objects::new(Arc::new(target), Keys::default());
    let (state, _) =
        restored_state(&objects, &mut Archive::read(&objects).unwrap(), (None, Point::Newest)).unwrap();
    assert_eq!(state, cluster.newest());
}

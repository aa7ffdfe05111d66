//! Members and target fail at random operations. Every restored state must equal the recorded one.

use std::path::Path;
use std::sync::Arc;

use crossbeam_channel::Receiver;
use stanchion_backup::archive::{Archive, Plan, Point, Unreachable};
use stanchion_backup::archiver::{Archiver, Image, KvHash, Next, Source, Written};
use stanchion_backup::format::{Batch, Keys};
use stanchion_backup::lineage::LineageFile;
use stanchion_backup::name::Name;
use stanchion_backup::recent::Recent;
use stanchion_backup::replay::{Error, Objects, Replay, restore};
use stanchion_backup::target::Target as _;
use stanchion_disk::{Disk, SimDisk};
use stanchion_raft::Entry;

use crate::cluster::{Cluster, RETENTION_MS, State, keys, layout, state};
use crate::target::Memory;

fn archive(cluster: &Cluster) -> Archive {
    let names = cluster.target.list("", "").unwrap();
    Archive::new(names.iter().map(String::as_str))
}

fn restored(cluster: &Cluster, plan: &Plan, point: Point) -> Result<(State, u64), Error> {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(9));
    let objects = Objects::new(cluster.target.clone(), cluster.keys.clone());
    let at = restore(&objects, plan, point, &disk, Path::new("db"), |_| {})?;
    let replay = Replay::open(disk, Path::new("db"), at.time_ms, true)?;
    assert_eq!(replay.at().revision, at.revision);
    Ok((state(replay.applier()), at.index))
}

/// Runs a cluster with faults, then heals the target.
fn run(seed: u64, keys: Keys, steps: usize) -> Cluster {
    let mut cluster = Cluster::new(seed, keys);
    for _ in 0..steps {
        cluster.now_ms += cluster.draw(900);
        match cluster.draw(100) {
            0..50 => cluster.write(),
            50..60 => {
                let member = usize::try_from(cluster.draw(3)).unwrap();
                cluster.catch_up(member);
            }
            60..63 => {
                let member = usize::try_from(cluster.draw(3)).unwrap();
                cluster.elect(member);
            }
            63..65 => {
                let member = usize::try_from(cluster.draw(3)).unwrap();
                cluster.restart(member);
                if member == cluster.leader {
                    cluster.elect((member + 1) % 3);
                }
            }
            65..67 => {
                cluster.target.state().failures = [0, 0, 20, 100][usize::try_from(cluster.draw(4)).unwrap()]
            }
            67 if seed.is_multiple_of(3) => cluster.truncated = cluster.log.last().map_or(0, Batch::first),
            _ => _ = cluster.archive(),
        }
    }
    cluster.target.state().failures = 0;
    // A leader that has restarted first watches the archive for 8 s.
    for _ in 0..7 {
        cluster.now_ms += 2000;
        while cluster.archive() == Next::Now {}
    }
    cluster
}

#[test]
fn every_restored_state_equals_the_recorded_one() {
    let (mut by_revision, mut by_time) = (0, 0);
    for seed in 0..6 {
        let keys = if seed % 2 == 0 { Keys::default() } else { keys(&["0a"]) };
        let mut cluster = run(seed, keys, 1500);
        let archive = archive(&cluster);
        let last = cluster.log.last().unwrap().clone();
        let plan = archive.plan(Point::Newest).unwrap();
        let (newest, index) = restored(&cluster, &plan, Point::Newest).unwrap();
        assert_eq!(index, last.last(), "seed {seed}: the archive has all entries");
        assert_eq!(Some(&newest), cluster.states[&last.revision].last());

        for _ in 0..6 {
            let revision = 1 + cluster.draw(last.revision.cast_unsigned()).cast_signed();
            let point = Point::Revision(revision);
            match archive.plan(point) {
                Ok(plan) => {
                    let (state, _) = restored(&cluster, &plan, point).unwrap();
                    assert!(cluster.states[&revision].contains(&state), "seed {seed}, revision {revision}");
                    by_revision += 1;
                }
                Err(Unreachable::TooOld { .. }) => {}
                Err(Unreachable::Gap { cause, .. }) => assert_eq!(cause, "it is between two histories"),
                Err(Unreachable::TooNew { newest }) => assert!(newest.revision < revision),
                Err(other) => panic!("seed {seed}: {other}"),
            }
            let time_ms = cluster.now_ms - cluster.draw(RETENTION_MS);
            let point = Point::Time(time_ms);
            let Ok(plan) = archive.plan(point) else { continue };
            let (state, index) = restored(&cluster, &plan, point).unwrap();
            assert!(cluster.states[&state.revision].contains(&state), "seed {seed}, time {time_ms}");
            assert!(index <= cluster.index_at(time_ms), "seed {seed}: no later entry");
            by_time += 1;
        }
    }
    assert!(by_revision > 10 && by_time > 10, "{by_revision} by revision, {by_time} by time");
}

#[test]
fn reported_entries_are_in_the_archive() {
    for seed in 100..104 {
        let mut cluster = run(seed, Keys::default(), 300);
        for _ in 0..10 {
            for _ in 0..20 {
                cluster.now_ms += cluster.draw(900);
                cluster.write();
                while cluster.archive() == Next::Now {}
            }
            // All members are lost now.
            assert!(cluster.archived_until_ms + 5000 > cluster.now_ms, "seed {seed}: at most 5 s are lost");
            let plan = archive(&cluster).plan(Point::Newest).unwrap();
            assert!(plan.end().index >= cluster.index_at(cluster.archived_until_ms), "seed {seed}");
        }
    }
}

#[test]
fn a_healthy_archive_has_one_history_across_leaders() {
    let mut cluster = Cluster::new(5, Keys::default());
    for step in 0..600 {
        cluster.now_ms += 300;
        cluster.write();
        (0..3).for_each(|member| cluster.catch_up(member));
        if step % 50 == 49 {
            cluster.elect(step / 50 % 3);
        }
        cluster.archive();
    }
    let periods = archive(&cluster).periods();
    assert_eq!(periods.len(), 1, "{periods:?}");
    assert!(cluster.target.state().objects.len() < 150, "a segment each two seconds");
}

/// Writes for ten minutes while the target fails and other members lead. Returns the number of periods after its repair.
fn periods_after_an_outage(truncated: bool) -> usize {
    let mut cluster = Cluster::new(5, Keys::default());
    let mut run = |failures, steps| {
        cluster.target.state().failures = failures;
        for step in 0..steps {
            cluster.now_ms += 1000;
            cluster.write();
            (0..3).for_each(|member| cluster.catch_up(member));
            if step % 100 == 99 {
                cluster.elect(step / 100 % 3);
            }
            cluster.archive();
        }
    };
    run(0, 10);
    run(100, 600);
    run(0, 0);
    if truncated {
        cluster.truncated = cluster.log[500].last();
    }
    while cluster.archive() == Next::Now {}
    let plan = archive(&cluster).plan(Point::Newest).unwrap();
    let (state, index) = restored(&cluster, &plan, Point::Newest).unwrap();
    let last = cluster.log.last().unwrap();
    assert_eq!((index, Some(&state)), (last.last(), cluster.states[&last.revision].last()));
    archive(&cluster).periods().len()
}

#[test]
fn entries_that_waited_too_long_come_from_the_log() {
    assert_eq!(periods_after_an_outage(false), 1, "the history has no gap");
    assert_eq!(periods_after_an_outage(true), 2, "the log no longer has all entries");
}

#[test]
fn an_upload_without_progress_lets_go_of_the_database() {
    struct Member(Arc<()>);
    impl Source for Member {
        fn cluster_id(&self) -> u64 {
            7
        }
        fn has_leader(&self) -> bool {
            true
        }

        fn leads(&self) -> bool {
            true
        }
        fn image(&self) -> Result<Image, String> {
            let held = self.0.clone();
            let pieces = std::iter::repeat_with(move || Ok(vec![0; 1000 * Arc::strong_count(&held)].into()));
            Ok(Image { revision: 1, time_ms: 0, size: u64::MAX, pieces: Box::new(pieces) })
        }
        fn hash(&self) -> Receiver<Result<KvHash, String>> {
            unreachable!("no base is complete")
        }
        fn entry(&self, _index: u64) -> Result<Option<Entry>, String> {
            Ok(None)
        }
        fn entries(&self, _index: u64, _term: u64) -> Result<Written, String> {
            Ok(Box::new(std::iter::empty()))
        }
    }
    let (target, recent, member) =
        (Arc::new(Memory::new(1)), Arc::new(Recent::default()), Member(Arc::default()));
    recent.add(0, 1, &[Entry { index: 1, term: 1, ..Entry::default() }]);
    let (objects, lineage) = (
        Objects::new(target.clone(), Keys::default()),
        LineageFile::new(Arc::new(SimDisk::new(1)), &layout()),
    );
    let mut archiver = Archiver::new(objects, recent.clone(), lineage, RETENTION_MS, 1);
    assert_eq!(archiver.step(0, &member).unwrap(), Next::Now);
    assert_eq!(Arc::strong_count(&member.0), 2, "the upload reads the database");
    target.state().failures = 100;
    recent.add(1, 1, &[Entry { index: 2, term: 1, ..Entry::default() }]);
    assert!(archiver.step(40_000, &member).is_err());
    assert_eq!(Arc::strong_count(&member.0), 2);
    assert!(archiver.step(80_000, &member).is_err());
    assert_eq!(Arc::strong_count(&member.0), 1);
}

#[test]
fn damaged_and_missing_objects_are_refused() {
    let mut cluster = run(3, Keys::default(), 300);
    cluster.pass(20, true);
    let plan = archive(&cluster).plan(Point::Newest).unwrap();
    let objects = cluster.target.state().objects.clone();
    let of_plan = plan.segments.iter().map(ToString::to_string);
    for name in of_plan.chain([Name::Complete(plan.base).to_string(), Name::Part(plan.base, 0).to_string()]) {
        let mut damaged = objects[&name].to_vec();
        let middle = damaged.len() / 2;
        damaged[middle] ^= 1;
        cluster.target.state().objects.insert(name.clone(), damaged.into());
        let refused = restored(&cluster, &plan, Point::Newest).unwrap_err().to_string();
        assert!(refused.starts_with(&name) && refused.contains("CRC-32"), "{refused}");
        cluster.target.state().objects.remove(&name);
        assert!(matches!(restored(&cluster, &plan, Point::Newest), Err(Error::Read { .. })));
        cluster.target.state().objects.insert(name.clone(), objects[&name].clone());
    }
    // A segment under another name.
    let [first, second, ..] = &plan.segments[..] else { panic!("two segments") };
    let other = objects[&second.to_string()].clone();
    cluster.target.state().objects.insert(first.to_string(), other);
    let refused = restored(&cluster, &plan, Point::Newest).unwrap_err().to_string();
    assert!(refused.contains("not those of its name"), "{refused}");
}

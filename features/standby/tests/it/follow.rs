//! A standby follows an archive, is killed at random changes of its disk, and is promoted at last.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stanchion_backup::archive::Unreachable;
use stanchion_backup::archiver::Next as Archiving;
use stanchion_backup::format::{Batch, Keys};
use stanchion_backup::replay;
use stanchion_disk::{Disk, OpenOptions, SimDisk};
use stanchion_mvcc::{KeyRange, RangeOptions, Store, StoreOptions, StoreSettings};
use stanchion_replica::apply::{Applier, Config, Effect};
use stanchion_replica::boot::{Bootstrap, NewCluster, boot};
use stanchion_standby::follower::{Error, Follower, Next, Readers};
use stanchion_standby::promotion::{self, finish};
use stanchion_standby::record::Places;
use stanchion_wal::{Options, Prepare};

use crate::cluster::{Cluster, State, state};

/// Readers that check the order of events and keep the last state.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    revision: i64,
    pub(crate) state: Option<State>,
    begun: usize,
}

impl Readers for Seen {
    fn begin(&mut self, applier: &Applier) -> io::Result<()> {
        self.begun += 1;
        self.publish(applier);
        self.revision = applier.store().revision();
        Ok(())
    }

    fn notify(&mut self, _: &Applier, effect: Effect) {
        if let Some((revision, events)) = effect.events {
            assert_eq!(revision, self.revision + 1, "no event is missing or repeated");
            assert!(!events.is_empty());
            self.revision = revision;
        }
    }

    fn publish(&mut self, applier: &Applier) {
        self.state = Some(state(applier));
    }
}

pub(crate) fn places() -> Places {
    Places::new(Path::new("data"), None)
}

pub(crate) fn new_cluster() -> NewCluster {
    let urls = vec!["http://127.0.0.1:1".to_owned()];
    NewCluster { token: "t".to_owned(), members: vec![("a".to_owned(), urls)], name: "a".to_owned() }
}

pub(crate) fn wal_options() -> Options {
    Options::default().segment_size(1 << 16).prepare(Prepare::OnDemand)
}

/// A standby with its disk.
pub(crate) struct Standby {
    pub(crate) disk: SimDisk,
    pub(crate) follower: Option<Follower>,
    pub(crate) seen: Seen,
    kills: u64,
    /// Number of bases that the standby has read.
    bases: usize,
}

impl Standby {
    pub(crate) fn new(seed: u64) -> Standby {
        Standby { disk: SimDisk::new(seed), follower: None, seen: Seen::default(), kills: 0, bases: 0 }
    }

    /// Continues with the files that a power cut leaves.
    fn restart(&mut self) {
        self.follower = None;
        self.kills += 1;
        self.disk = self.disk.after_power_cut(self.kills);
    }

    pub(crate) fn step(&mut self, cluster: &Cluster) -> Result<Next, Error> {
        let mut follower = match self.follower.take() {
            Some(follower) => follower,
            None => {
                let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
                Follower::open(disk, places(), cluster.objects(), &mut self.seen)?
            }
        };
        let begun = self.seen.begun;
        let done = follower.step(cluster.now_ms, &mut self.seen);
        self.bases += self.seen.begun - begun;
        self.follower = Some(follower);
        done
    }

    /// Steps until the archive has nothing more.
    pub(crate) fn catch_up(&mut self, cluster: &Cluster) {
        while self.step(cluster).unwrap() == Next::Now {}
    }
}

/// Runs a cluster with faults, and a standby that is killed from time to time.
fn run(seed: u64) -> (Cluster, Standby) {
    let (mut cluster, mut standby) = (Cluster::new(seed, Keys::default()), Standby::new(seed));
    let mut absent_until_ms = 0;
    for _ in 0..1500 {
        cluster.now_ms += cluster.draw(900);
        let member = usize::try_from(cluster.draw(3)).unwrap();
        match cluster.draw(200) {
            0..60 => cluster.write(),
            60..80 => cluster.catch_up(member),
            80..83 => cluster.elect(member),
            83..86 => {
                cluster.target.state().failures = [0, 0, 20, 100][usize::try_from(cluster.draw(4)).unwrap()]
            }
            86..96 => standby.disk.crash_at(standby.disk.changes() + 1 + cluster.draw(40)),
            96 => absent_until_ms = cluster.now_ms + cluster.draw(600_000),
            97..100 => cluster.truncated = cluster.log.last().map_or(0, Batch::first),
            100..150 => _ = cluster.archive(),
            _ if cluster.now_ms < absent_until_ms => standby.follower = None,
            _ => match standby.step(&cluster) {
                Ok(_) => {
                    let state = standby.seen.state.clone().unwrap();
                    let known = cluster.states.get(&state.revision);
                    assert!(known.is_some_and(|known| known.contains(&state)), "seed {seed}: {state:?}");
                }
                Err(_) if standby.disk.is_crashed() => standby.restart(),
                Err(
                    Error::Target(_)
                    | Error::Replay(replay::Error::Read { .. })
                    | Error::Unreachable(Unreachable::Empty),
                ) => {}
                Err(error) => panic!("seed {seed}: {error}"),
            },
        }
    }
    cluster.target.state().failures = 0;
    cluster.now_ms += 100_000;
    while cluster.archive() == Archiving::Now {}
    standby.restart();
    standby.catch_up(&cluster);
    (cluster, standby)
}

/// Finishes a promotion that is killed at each of its changes, and returns the state of the new member.
fn finish_with_kills(standby: &mut Standby) -> State {
    let mut survived = 0;
    loop {
        standby.disk.crash_at(standby.disk.changes() + 1 + survived);
        let disk: Arc<dyn Disk> = Arc::new(standby.disk.clone());
        let done = finish(&disk, &places(), &new_cluster(), wal_options());
        if !standby.disk.is_crashed() {
            assert!(done.unwrap().is_some());
            break;
        }
        drop(done);
        survived += 1;
        standby.restart();
    }
    assert!(survived > 10, "{survived} kills");
    standby.restart();
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    let (disk, bootstrap) = (Arc::new(standby.disk.clone()), Bootstrap::New(new_cluster()));
    let options = StoreSettings::default();
    let booted = boot(disk, &places().layout, config, &options, wal_options(), &bootstrap).unwrap();
    assert_eq!(booted.start.voters, [booted.identity.member_id]);
    state(&booted.applier)
}

#[test]
fn a_killed_standby_has_the_states_of_the_cluster() {
    let (mut kills, mut bases) = (0, 0);
    for seed in 0..8 {
        let (cluster, mut standby) = run(seed);
        let last = cluster.log.last().unwrap().revision;
        let newest = cluster.states[&last].last().cloned();
        assert_eq!(standby.seen.state, newest, "seed {seed}: the standby has all writes");
        (kills, bases) = (kills + standby.kills, bases + standby.bases);
        let promotion = standby.follower.take().unwrap().promote(0, cluster.now_ms).unwrap();
        assert_eq!(promotion.revision, last);
        assert_eq!(Some(finish_with_kills(&mut standby)), newest, "seed {seed}: the same history");
    }
    assert!(kills > 40 && bases > 10, "{kills} kills, {bases} bases");
}

/// Changes one bit in each copy of the value of a key.
pub(crate) fn damage_a_value(standby: &Standby) {
    let db = places().layout.db;
    let (copy, options) = (Arc::new(standby.disk.fork(0).unwrap()), StoreOptions::default());
    let (store, _) = Store::open(copy, &db, &options).unwrap();
    let rows = store.read().range(KeyRange::ALL, &RangeOptions::default()).unwrap().rows;
    let (row, bytes) = (rows.iter().next().unwrap(), standby.disk.read(&db).unwrap());
    for (at, _) in bytes.windows(row.len()).enumerate().filter(|(_, window)| *window == row) {
        standby.disk.flip_bit(&db, (at + row.len() - 1) as u64, 0).unwrap();
    }
}

#[test]
fn a_base_replaces_a_damaged_database_and_only_a_sound_one_is_promoted() {
    let (cluster, mut standby) = run(20);
    let (newest, begun) = (standby.seen.state.clone(), standby.seen.begun);
    // The damage is found by a start, and then by the check before a promotion.
    standby.follower = None;
    damage_a_value(&standby);
    let damaged = standby.disk.read(&places().layout.db).unwrap();
    standby.catch_up(&cluster);
    assert!(standby.disk.read(&places().layout.db.with_extension("broken")).unwrap() == damaged);
    damage_a_value(&standby);
    let mut follower = standby.follower.take().unwrap();
    follower.scrub();
    let (mut follower, refusal) = follower.promote(0, cluster.now_ms).unwrap_err();
    assert!(matches!(refusal, Error::Damaged(_)) && follower.is_damaged(), "{refusal}");
    follower.catch_up(cluster.now_ms, &mut standby.seen).unwrap();
    assert!(!follower.is_damaged());
    follower.promote(0, cluster.now_ms).unwrap();
    assert_eq!((Some(finish_with_kills(&mut standby)), standby.seen.begun), (newest, begun + 2));
}

#[test]
fn a_base_replaces_a_deleted_database() {
    let (cluster, mut standby) = run(20);
    let (newest, begun) = (standby.seen.state.clone(), standby.seen.begun);
    standby.disk.remove_file(&places().layout.db).unwrap();
    let mut follower = standby.follower.take().unwrap();
    follower.catch_up(cluster.now_ms, &mut standby.seen).unwrap();
    follower.promote(0, cluster.now_ms).unwrap();
    assert_eq!((Some(finish_with_kills(&mut standby)), standby.seen.begun), (newest, begun + 1));
}

#[test]
fn readers_do_not_go_back_to_the_base_during_a_repair() {
    let (cluster, mut standby) = run(20);
    let (newest, begun) = (standby.seen.state.clone(), standby.seen.begun);
    standby.disk.remove_file(&places().layout.db).unwrap();
    for _ in 0..10 {
        standby.step(&cluster).unwrap();
        assert_eq!(standby.seen.state, newest);
    }
    assert_eq!(standby.seen.begun, begun + 1);
}

#[test]
fn a_promotion_can_skip_revisions() {
    let (cluster, mut standby) = run(20);
    let promotion = standby.follower.take().unwrap().promote(1000, cluster.now_ms).unwrap();
    assert_eq!(finish_with_kills(&mut standby).revision, promotion.revision + 1000);
    // The directory is that of a member then.
    assert!(matches!(standby.step(&cluster), Err(Error::Promoted(_))));
}

#[test]
fn the_directory_of_a_member_is_refused() {
    let cluster = Cluster::new(1, Keys::default());
    let mut standby = Standby::new(1);
    let disk: Arc<dyn Disk> = Arc::new(standby.disk.clone());
    assert_eq!(finish(&disk, &places(), &new_cluster(), wal_options()).unwrap(), None);
    stanchion_wal::Wal::create(disk.clone(), places().layout.wal, b"", wal_options()).unwrap();
    assert!(matches!(standby.step(&cluster), Err(Error::Member(_))));
    let with_its_log = Places::new(Path::new("other"), Some(&places().layout.wal));
    let opened = Follower::open(disk, with_its_log, cluster.objects(), &mut standby.seen);
    assert!(matches!(opened, Err(Error::MemberLog(_))));
}

#[test]
fn an_existing_directory_for_the_log_stays_in_place() {
    let (cluster, _) = run(20);
    let (mut standby, wal) = (Standby::new(1), places().layout.wal);
    standby.disk.create_dir_all(&wal.join("lost+found"), 0o700).unwrap();
    standby.catch_up(&cluster);
    let promotion = standby.follower.take().unwrap().promote(1000, cluster.now_ms).unwrap();
    assert_eq!(finish_with_kills(&mut standby).revision, promotion.revision + 1000);
    assert!(standby.disk.exists(&wal.join("lost+found")).unwrap());
}

/// A cluster with an archive, and a standby that has all of it.
fn followed() -> (Cluster, Standby) {
    let (mut cluster, mut standby) = (Cluster::new(1, Keys::default()), Standby::new(1));
    cluster.pass(12, true);
    cluster.pass(3, false);
    standby.catch_up(&cluster);
    (cluster, standby)
}

#[test]
fn an_archive_that_lacks_writes_does_not_replace_a_damaged_database() {
    let (mut cluster, mut standby) = followed();
    let (older, objects) = (standby.seen.state.clone(), cluster.target.state().objects.clone());
    cluster.pass(12, true);
    standby.catch_up(&cluster);
    let newest = standby.seen.state.clone();
    assert_ne!(newest, older);
    cluster.target.state().objects = objects;
    standby.follower = None;
    standby.step(&cluster).unwrap();
    damage_a_value(&standby);
    let mut follower = standby.follower.take().unwrap();
    let refusal = follower.catch_up(cluster.now_ms, &mut standby.seen).unwrap_err();
    assert!(refusal.to_string().contains("the archive lacks writes"), "{refusal}");
    drop(follower);
    let after_restart = standby.step(&cluster).unwrap_err();
    assert_eq!(after_restart.to_string(), refusal.to_string());
    assert_eq!(standby.seen.state, newest);
    standby.disk.remove_file(&places().layout.db).unwrap();
    standby.catch_up(&cluster);
    assert_eq!(standby.seen.state, older);
}

#[test]
fn an_unfinished_repair_is_not_promoted() {
    let (cluster, mut standby) = followed();
    standby.disk.remove_file(&places().layout.db).unwrap();
    standby.step(&cluster).unwrap();
    let (_, refusal) = standby.follower.take().unwrap().promote(0, cluster.now_ms).unwrap_err();
    assert!(refusal.to_string().contains("the repair has reached only"), "{refusal}");
}

/// Deletes the database, or leaves an empty file.
fn lose_database(disk: &SimDisk, leaves_file: bool) {
    disk.remove_file(&places().layout.db).unwrap();
    if leaves_file {
        disk.open(&places().layout.db, OpenOptions::create()).unwrap();
    }
}

#[test]
fn a_lost_database_is_neither_served_nor_promoted() {
    for (runs, leaves_file) in [(false, false), (false, true), (true, false), (true, true)] {
        let (cluster, mut standby) = followed();
        standby.follower.take_if(|_| !runs);
        lose_database(&standby.disk, leaves_file);
        cluster.target.state().failures = 100;
        assert!(standby.step(&cluster).is_err());
        assert_eq!(standby.seen.state, Some(cluster.newest()));
        let (mut follower, _) = standby.follower.take().unwrap().promote(0, cluster.now_ms).unwrap_err();
        cluster.target.state().failures = 0;
        follower.catch_up(cluster.now_ms, &mut standby.seen).unwrap();
        follower.promote(0, cluster.now_ms).unwrap();
        assert_eq!(finish_with_kills(&mut standby), cluster.newest());
    }
}

#[test]
fn a_promoted_standby_without_its_files_founds_no_empty_cluster() {
    for (is_finished, leaves_file) in [(false, false), (false, true), (true, false)] {
        let (cluster, mut standby) = followed();
        standby.follower.take().unwrap().promote(0, cluster.now_ms).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(standby.disk.clone());
        if is_finished {
            finish(&disk, &places(), &new_cluster(), wal_options()).unwrap();
            disk.remove_dir_all(&places().layout.wal).unwrap();
        }
        lose_database(&standby.disk, leaves_file);
        let refused = finish(&disk, &places(), &new_cluster(), wal_options());
        assert!(matches!(refused, Err(promotion::Error::Missing { .. })), "{refused:?}");
    }
}

#[test]
fn a_running_standby_notices_its_late_volume() {
    for is_promoted in [false, true] {
        let (mut cluster, mut standby) = followed();
        let (data, disk): (_, Arc<dyn Disk>) = (places().data_dir, Arc::new(standby.disk.clone()));
        if let Some(follower) = standby.follower.take().filter(|_| is_promoted) {
            follower.promote(0, cluster.now_ms).unwrap();
            finish(&disk, &places(), &new_cluster(), wal_options()).unwrap();
        }
        disk.rename(&data, Path::new("volume")).unwrap();
        cluster.pass(5, true);
        standby.catch_up(&cluster);
        disk.rename(&data, Path::new("covered")).unwrap();
        disk.rename(Path::new("volume"), &data).unwrap();
        disk.sync_dir(Path::new(".")).unwrap();
        cluster.pass(5, true);
        cluster.pass(3, false);
        if is_promoted {
            let files = || [places().layout.db, data.join("standby")].map(|path| disk.read(&path).unwrap());
            let before = files();
            for _ in 0..2 {
                assert!(matches!(standby.step(&cluster), Err(Error::Promoted(_))));
            }
            assert!(standby.follower.take().unwrap().promote(0, cluster.now_ms).is_err());
            assert!(files() == before);
        } else {
            standby.catch_up(&cluster);
            standby.follower.take().unwrap().promote(0, cluster.now_ms).unwrap();
            assert_eq!(finish_with_kills(&mut standby), cluster.newest());
        }
    }
}

//! Tests the order of changes when a data directory of release 3.5 is upgraded. The test inspects the
//! directory after each file change, because a killed process could leave any of these states.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use stanchion_api::membershippb::{Attributes, ClusterVersionSetRequest, DowngradeInfoSetRequest};
use stanchion_api::raft_request::RequestKind;
use stanchion_disk::{Disk, File, LockKind, Map, Metadata, OpenOptions, RealDisk};
use stanchion_member::{Caller, Reads as _, State as _, Writes as _};
use stanchion_mvcc::{Store, StoreOptions, schema};
use stanchion_replica::boot::{Bootstrap, Layout, NewCluster, boot};
use stanchion_replica::consensus::TruncationPolicy;
use stanchion_replica::member::Retention;
use stanchion_replica::older::members_at;
use stanchion_replica::space::AutoCompaction;
use stanchion_snap::Snapshotter;
use stanchion_sync::Mutex;
use stanchion_wal::{EntryRef, HardState, SnapshotMark, valid_snapshots};

use crate::peers::PeersConfig;
use crate::runtime::{CorruptionChecks, Runtime, RuntimeConfig};
use crate::shared::own_version;
use stanchion_observe::metrics::Metrics;

/// State of the directory at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Image {
    /// The storage version in the database.
    storage: Option<String>,
    /// Last log index applied to the database.
    applied: u64,
    /// Index of the newest valid snapshot record in the WAL.
    mark: u64,
    /// Number of members in the snapshot file of that record. Release 3.5 reads the members from there.
    members: usize,
}

/// Disk that inspects the directory after each file change. Changes are serialized.
#[derive(Clone, Debug)]
struct Witness {
    layout: Layout,
    /// Directory for copies of the files to read. The originals cannot be opened: the database is locked, and
    /// opening a snapshot directory cleans it up.
    copies: PathBuf,
    images: Arc<Mutex<Vec<Result<Image, String>>>>,
}

impl Witness {
    fn after<T>(&self, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut images = self.images.lock();
        let changed = change();
        // A panic would abort the member's thread, so errors are recorded.
        let image = self.check().map_err(|error| format!("{error:#}"));
        if images.last() != Some(&image) {
            images.push(image);
        }
        changed
    }

    fn check(&self) -> anyhow::Result<Image> {
        let db = self.copies.join("db");
        std::fs::copy(&self.layout.db, &db)?;
        let (store, recovered) = Store::open(Arc::new(RealDisk), &db, &StoreOptions::default())?;
        let marks = valid_snapshots(Arc::new(RealDisk), &self.layout.wal)?;
        let mark = marks.into_iter().max_by_key(|mark| mark.index).unwrap_or_default();
        Ok(Image {
            storage: schema::storage_version(&store.read())?,
            applied: recovered.applied.index,
            mark: mark.index,
            members: self.members(&mark)?,
        })
    }

    fn members(&self, mark: &SnapshotMark) -> anyhow::Result<usize> {
        for name in RealDisk.list(&self.layout.snap)?.iter().filter(|name| name.ends_with(".snap")) {
            std::fs::copy(self.layout.snap.join(name), self.copies.join(name))?;
        }
        let (snapshots, _) = Snapshotter::open(Arc::new(RealDisk), &self.copies)?;
        Ok(members_at(&snapshots, mark)?.map_or(0, |cluster| cluster.members().count()))
    }
}

impl Disk for Witness {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        let file = RealDisk.open(path, options)?;
        Ok(Arc::new(Witnessed { file, witness: self.clone() }))
    }
    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        RealDisk.metadata(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }
    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        RealDisk.create_dir(path, mode)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.after(|| RealDisk.rename(from, to))
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.after(|| RealDisk.remove_file(path))
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.after(|| RealDisk.remove_dir_all(path))
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(dir)
    }
}

/// File that reports its changes to the witness.
#[derive(Debug)]
struct Witnessed {
    file: Arc<dyn File>,
    witness: Witness,
}

impl File for Witnessed {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn write_vectored_at(&self, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.witness.after(|| self.file.write_vectored_at(bufs, offset))
    }
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.witness.after(|| self.file.allocate(offset, len))
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.witness.after(|| self.file.set_len(len))
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn try_lock(&self, kind: LockKind) -> io::Result<bool> {
        self.file.try_lock(kind)
    }
    fn unlock(&self, kind: LockKind) -> io::Result<()> {
        self.file.unlock(kind)
    }
    fn map(&self, len: usize) -> io::Result<Map> {
        self.file.map(len)
    }
}

const PEER: &str = "http://127.0.0.1:1";

fn founders() -> NewCluster {
    NewCluster { token: "tests".into(), members: vec![("a".into(), vec![PEER.into()])], name: "a".into() }
}

fn attributes() -> Attributes {
    Attributes { name: "a".into(), client_urls: vec!["http://127.0.0.1:2".into()] }
}

/// Request of the v2 store, as release 3.5 writes it into the log.
#[derive(Clone, PartialEq, prost::Message)]
struct V2Request {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
    #[prost(string, tag = "4")]
    value: String,
}

/// Creates the data directory of one member as release 3.5 leaves it. The member's attributes are in the log
/// as v2 requests, and the database contains no storage version. Returns the index of the last entry.
fn older_directory(dir: &Path) -> u64 {
    let layout = Layout::new(dir, None);
    let config = stanchion_replica::apply::Config {
        quota_bytes: None,
        max_learners: 1,
        lease: stanchion_lease::Config::default(),
    };
    let bootstrap = Bootstrap::New(founders());
    let (store, wal) = (StoreOptions::default().into(), stanchion_wal::Options::default());
    let mut booted = boot(Arc::new(RealDisk), &layout, config, &store, wal, &bootstrap).unwrap();
    let attributes = format!("/0/members/{:x}/attributes", booted.identity.member_id);
    let words = [
        (attributes.as_str(), r#"{"name":"a","clientURLs":["http://127.0.0.1:2"]}"#),
        ("/0/version", "3.5.0"),
        ("/1/key", "of the v2 store"),
    ];
    let first = booted.start.hard_state.commit + 1;
    let entry = |(index, (path, value)): (u64, &(&str, &str))| {
        let (path, value) = ((*path).to_owned(), (*value).to_owned());
        (index, V2Request { id: index, method: "PUT".into(), path, value }.encode_to_vec())
    };
    let entries: Vec<(u64, Vec<u8>)> = (first..).zip(&words).map(entry).collect();
    let refs: Vec<EntryRef<'_>> =
        entries.iter().map(|(index, data)| EntryRef::new(*index, 1, 0, data)).collect();
    let last = booted.start.hard_state.commit + words.len() as u64;
    booted.wal.save(&HardState { commit: last, ..booted.start.hard_state }, &refs).unwrap();
    booted.wal.close().unwrap();
    last
}

/// Configuration of a cluster with one member.
pub(crate) fn config(dir: &Path) -> RuntimeConfig {
    let limit = Duration::from_secs(120);
    RuntimeConfig {
        data_dir: dir.to_path_buf(),
        wal_dir: None,
        directories: Arc::default(),
        bootstrap: Bootstrap::New(founders()),
        tick: Duration::from_millis(50),
        election_ticks: 10,
        request_timeout: limit,
        max_request_bytes: 1 << 20,
        budget: stanchion_member::Budget(usize::MAX),
        write_buffer_memory: usize::MAX,
        quota_bytes: None,
        max_learners: 1,
        pre_vote: true,
        truncation: TruncationPolicy::default(),
        retention: Retention::default(),
        commit_interval: Duration::from_millis(100),
        commit_changes: 10_000,
        compaction_batch: None,
        compaction_pause: None,
        lease_checkpoint_interval: None,
        wal_zero_fill: true,
        unsafe_no_fsync: false,
        force_new_cluster: false,
        strict_reconfig_check: true,
        warning_apply_duration: limit,
        hold_cluster_version: false,
        downgrade_check: Some(Duration::from_millis(1)),
        auto_compaction: AutoCompaction::Off,
        auto_free_space: false,
        scrub_interval: None,
        repairs_per_day: 0,
        corruption: CorruptionChecks { initial: false, period: None, compaction_period: None },
        initial_election_tick_advance: true,
        token_provider: Arc::default(),
        logins: crate::shared::Logins::shared(limit),
        audit: None,
        observer: None,
        reconciler: None,
        peers: PeersConfig {
            advertised: vec![PEER.into()],
            avoids_sick_members: true,
            initial_peers: Vec::new(),
            election: Duration::from_millis(500),
            request_timeout: limit,
            read_timeout: Duration::from_secs(5),
            write_timeout: Duration::from_secs(5),
            dialler: stanchion_peer::Dialler::default(),
        },
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_truncated_before_the_storage_version_changes() {
    let dir = tempfile::tempdir().unwrap();
    let copies = tempfile::tempdir().unwrap();
    let last = older_directory(dir.path());
    let witness = Witness {
        layout: Layout::new(dir.path(), None),
        copies: copies.path().to_path_buf(),
        images: Arc::default(),
    };
    let metrics = Arc::new(Metrics::new(false).unwrap());
    let runtime = Runtime::start_on(Arc::new(witness.clone()), config(dir.path()), &metrics).await.unwrap();
    // After the barrier, the member is the leader and has applied the log of release 3.5.
    runtime.handle.read_barrier().await.unwrap();
    assert_eq!(runtime.handle.versions().cluster.as_deref(), Some("3.5.0"), "the log of 3.5 says so");
    runtime.become_ready(attributes()).await;
    runtime.stop().unwrap();

    let images: Vec<Image> = witness.images.lock().iter().map(|image| image.clone().unwrap()).collect();
    let named = |image: &&Image| image.storage.is_some();
    assert!(images.first().is_some_and(|image| image.storage.is_none() && image.mark == 0), "{images:#?}");
    assert!(images.last().is_some_and(|image| image.storage.as_deref() == Some("3.7.0")), "{images:#?}");
    // A release that matches the storage version need not read the v2 requests of 3.5.
    assert!(images.iter().filter(named).all(|image| image.mark >= last), "{images:#?}");
    // If the process is killed between the two steps, it leaves a 3.5 directory with a snapshot record.
    // Release 3.5 accepts a database that reaches the record, and reads the members from the record's
    // snapshot file.
    let between = images.iter().any(|image| image.storage.is_none() && image.mark >= last);
    assert!(between, "{images:#?}");
    for image in images.iter().filter(|image| image.mark > 0) {
        assert!(image.applied >= image.mark && image.members == 1, "{images:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_downgrade_ends_when_the_next_check_finds_all_members_at_its_target() {
    let dir = tempfile::tempdir().unwrap();
    let metrics = Arc::new(Metrics::new(false).unwrap());
    let runtime = Runtime::start(config(dir.path()), &metrics).await.unwrap();
    let handle = runtime.handle.clone();
    let propose = async |kind, request: Vec<u8>| {
        handle.propose(Caller::default(), kind, request.into()).await.unwrap();
    };
    let version = own_version().full();
    propose(
        RequestKind::ClusterVersionSet,
        ClusterVersionSetRequest { ver: version.clone() }.encode_to_vec(),
    )
    .await;
    let downgrade = DowngradeInfoSetRequest { enabled: true, ver: version };
    propose(RequestKind::DowngradeInfoSet, downgrade.encode_to_vec()).await;
    let is_enabled = || handle.shared.view.read().downgrade.enabled;
    assert!(is_enabled(), "only a check ends it");
    runtime.become_ready(attributes()).await;
    let ended = async {
        while is_enabled() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), ended).await.unwrap();
    runtime.stop().unwrap();
}

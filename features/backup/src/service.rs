//! Continuous backup of the running member (`--backup-to`).
//!
//! The [`Archiver`] selects the objects to write. This module connects it with the member, and gives it a thread, because
//! targets can block for a long time. A target that hangs, such as the mount of a dead server, keeps only this thread:
//! the database image, waiting entries and the end of the process do not depend on it.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, anyhow};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use stanchion_disk::RealDisk;
use stanchion_member::MemberHandle;
use stanchion_member::condition::{Damage, Phase};
use stanchion_observe::metrics::Metrics;
use stanchion_raft::Entry;
use stanchion_replica::boot::Layout;
use stanchion_replica::observer::AppliedObserver;
use stanchion_replica::repair::Journal;
use stanchion_text::shell_word;
use stanchion_wal::{Replay, read_entry};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::archive::JUMP_MS;
use crate::archiver::{
    Archiver, Condition, Image, KvHash, Next, PRECISION_MS, Refusal, STALLED_MS, Source, Written,
};
use crate::format::Keys;
use crate::lineage::LineageFile;
use crate::name::{BASES, SEGMENTS};
use crate::objects::Objects;
use crate::recent::Recent;
use crate::target::{self, Target, TargetError, Variables, Watched};

/// Pause if there is nothing to write.
const PAUSE: Duration = Duration::from_millis(500);
/// Pause after an error.
const RETRY: Duration = Duration::from_secs(1);
/// Number of errors between two log lines for them.
const QUIET_ERRORS: u32 = 60;
/// Time for the last entries when the member stops.
const LAST_ENTRIES: Duration = Duration::from_secs(3);
/// Time for a read barrier. It is shorter, so that a stop without a quorum still archives them.
const BARRIER: Duration = Duration::from_secs(2);
/// Time without an answer after which the log names a target.
const SILENCE: Duration = Duration::from_secs(10);
/// Time without errors after which a target counts as repaired, and after which a new leader speaks for the archive alone.
const STEADY: Duration = Duration::from_secs(60);
/// Time without progress after which an image of the database is closed.
const STALLED: Duration = Duration::from_millis(STALLED_MS);
/// Value of the metric while no state is known to be restorable. A member without a backup has 0.
const UNVERIFIED: i64 = 1;

/// Returns the current time in milliseconds since 1970.
fn unix_ms() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Opens the archive at `address`, the value of `flag`. Returns its keys, too. Both follow changes of their files.
pub fn open_archive(
    flag: &'static str,
    address: &str,
    key_file: Option<&Path>,
    credentials_file: Option<&Path>,
) -> Result<(Arc<dyn Target>, Keys)> {
    let invalid = |flag: &str, file: &Path, cause: String| anyhow!("{flag}: {}: {cause}", file.display());
    let keys = match key_file {
        None => Keys::default(),
        Some(file) => Keys::of_file(file).map_err(|cause| invalid("--backup-key-file", file, cause))?,
    };
    let mut variables = Variables::of_environment();
    if let Some(file) = credentials_file {
        variables =
            variables.with_file(file).map_err(|cause| invalid("--backup-credentials-file", file, cause))?;
    }
    Ok((target::open(address, &variables).context(flag)?, keys))
}

/// Passes applied entries on to the queue of the archive.
#[derive(Debug)]
struct Observer(Arc<Recent>);

impl AppliedObserver for Observer {
    fn applied(&self, entries: &[Entry], revision: i64) {
        self.0.add(unix_ms(), revision, entries);
    }

    fn committed(&self, index: u64) {
        self.0.commit(unix_ms(), index);
    }
}

/// A backup that waits for its member.
#[derive(Debug)]
pub struct Backup {
    recent: Arc<Recent>,
    target: Arc<Watched>,
    /// The address of the target.
    to: String,
    /// Flags with which a tool gets the keys and the credentials, each after a blank.
    access: String,
    keys: Keys,
    retention: Duration,
    /// The last time at which members had different data before this start.
    disputed_ms: Option<u64>,
}

impl Backup {
    /// Takes the results of [`open_archive`] for the address `to`. Does not access the target, because a member starts also
    /// without it.
    pub fn new(target: Arc<dyn Target>, to: &str, keys: Keys, retention: Duration) -> Backup {
        let target = Arc::new(Watched::new(target));
        Backup {
            recent: Arc::default(),
            target,
            to: to.to_owned(),
            access: String::new(),
            keys,
            retention,
            disputed_ms: None,
        }
    }

    /// Sets the files that the commands in messages name.
    #[must_use]
    pub fn with_files(self, key_file: Option<&Path>, credentials_file: Option<&Path>) -> Backup {
        let flags = [("key-file", key_file), ("credentials-file", credentials_file)];
        let given = flags
            .into_iter()
            .filter_map(|(flag, file)| Some(format!(" --{flag} {}", shell_word(&file?.to_string_lossy()))));
        Backup { access: given.collect(), ..self }
    }

    /// The observer for the member's runtime.
    pub fn observer(&self) -> Arc<dyn AppliedObserver> {
        Arc::new(Observer(self.recent.clone()))
    }

    /// Says why the archive forbids a new cluster: it has data, or cannot be read.
    pub async fn traces(&self) -> Option<String> {
        if self.target.running().is_some() {
            return Some(format!("its --backup-to {} does not answer", self.to));
        }
        let target = self.target.clone();
        let listing = tokio::task::spawn_blocking(move || {
            let has_objects = |folder| target.list_part(folder, "").map(|listed| !listed.names.is_empty());
            Ok::<_, TargetError>(has_objects(BASES)? || has_objects(SEGMENTS)?)
        });
        let cause = match tokio::time::timeout(SILENCE, listing).await {
            Ok(Ok(Ok(false))) => return None,
            Ok(Ok(Ok(true))) => {
                return Some(format!(
                    "all members are empty, but {} has the archive of an earlier cluster. Restore it on one member, after \
                     stopping it: stanchion util restore --from {}{} --data-dir DIR --name NAME \
                     --initial-advertise-peer-urls URL --initial-cluster NAME=URL. The others then join it. For a new \
                     cluster, choose another --backup-to",
                    self.to,
                    shell_word(&self.to),
                    self.access
                ));
            }
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(_)) | Err(_) => "it does not answer".to_owned(),
        };
        Some(format!(
            "its --backup-to may have the archive of an earlier cluster, and cannot be read: {cause}"
        ))
    }

    /// Starts the backup of a member with these files. Must be called within a tokio runtime.
    pub fn start(
        mut self,
        member: MemberHandle,
        layout: Layout,
        metrics: Arc<Metrics>,
    ) -> io::Result<Running> {
        let lineage = LineageFile::new(Arc::new(RealDisk), &layout);
        let journal = Journal::open(Arc::new(RealDisk), &layout);
        self.disputed_ms = journal.last_disputed_ms(unix_ms());
        self.run(Leader { member, wal: layout.wal, tokio: Handle::current() }, lineage, metrics)
    }

    fn run(
        self,
        source: impl Source + Send + 'static,
        lineage: LineageFile,
        metrics: Arc<Metrics>,
    ) -> io::Result<Running> {
        let retention_ms = u64::try_from(self.retention.as_millis()).unwrap_or(u64::MAX);
        let mut archiver = Archiver::new(
            Objects::new(self.target.clone(), self.keys),
            self.recent.clone(),
            lineage,
            retention_ms,
            RandomState::new().hash_one(unix_ms()),
        );
        if let Some(time_ms) = self.disputed_ms {
            archiver.note_dispute(time_ms);
        }
        publish(&metrics, Condition::Incomplete);
        let (stop, stopped) = unbounded();
        let (done, is_done) = unbounded();
        let thread = thread::Builder::new().name("backup".to_owned()).spawn(move || {
            run(archiver, &source, &metrics, &stopped);
            drop(done);
        })?;
        let mut watching = JoinSet::new();
        watching.spawn(watch(self.target.clone(), self.to, self.recent));
        Ok(Running { stop, is_done, thread, target: self.target, _watching: watching })
    }
}

/// Reports a target that hangs. Meanwhile, it drops waiting entries in place of the backup's thread.
async fn watch(target: Arc<Watched>, to: String, recent: Arc<Recent>) {
    let mut every = tokio::time::interval(Duration::from_secs(1));
    let mut silent: Option<Instant> = None;
    loop {
        every.tick().await;
        recent.expire(unix_ms());
        let running = target.running().filter(|operation| operation.since.elapsed() >= SILENCE);
        if let Some(operation) = running {
            if silent.is_none() {
                tracing::warn!(
                    target = to,
                    operation = operation.name,
                    "the target of the backup does not answer; check its mount and network. Writes continue, and the \
                     backup catches up later"
                );
            }
            silent = Some(Instant::now());
        } else if silent.take_if(|last| last.elapsed() >= STEADY).is_some() {
            tracing::info!(target = to, "the target of the backup answers again");
        }
    }
}

/// A running backup.
#[derive(Debug)]
pub struct Running {
    stop: Sender<()>,
    is_done: Receiver<()>,
    thread: JoinHandle<()>,
    target: Arc<Watched>,
    /// Dropping the set ends its task.
    _watching: JoinSet<()>,
}

impl Running {
    /// Writes the last entries and stops the thread. A target that hangs does not delay the end of the process.
    pub fn stop(self) {
        drop(self.stop);
        let silence = self.target.running().map_or(Duration::ZERO, |operation| operation.since.elapsed());
        match self.is_done.recv_timeout(LAST_ENTRIES.saturating_sub(silence)) {
            Err(RecvTimeoutError::Timeout) => {
                tracing::warn!(
                    "the backup lacks the last writes, because its target is slow; the next start adds them"
                );
            }
            _ => _ = self.thread.join(),
        }
    }
}

/// The last readings of both clocks.
struct Clock {
    wall_ms: u64,
    monotonic: Instant,
}

impl Clock {
    /// Takes the next readings. Returns the previous one of the wall clock if that has jumped ahead.
    fn advance(&mut self, wall_ms: u64, monotonic: Instant) -> Option<u64> {
        let last = std::mem::replace(self, Clock { wall_ms, monotonic });
        let passed = Duration::from_millis(wall_ms.saturating_sub(last.wall_ms + PRECISION_MS));
        (passed > monotonic.duration_since(last.monotonic)).then_some(last.wall_ms)
    }
}

fn run(mut archiver: Archiver, source: &dyn Source, metrics: &Metrics, stopped: &Receiver<()>) {
    let (mut errors, mut failed) = (0, Instant::now());
    let mut clock = Clock { wall_ms: unix_ms(), monotonic: Instant::now() };
    let mut follows_since = Instant::now();
    loop {
        let now_ms = unix_ms();
        if let Some(from_ms) = clock.advance(now_ms, Instant::now()) {
            archiver.skip(from_ms, now_ms);
        }
        let pause = match archiver.step(now_ms, source) {
            Ok(next) => {
                // An error of the upkeep returns with each round.
                if errors > 0 && failed.elapsed() >= STEADY {
                    tracing::info!(errors, "the backup works again");
                    errors = 0;
                }
                if next == Next::Now { Duration::ZERO } else { PAUSE }
            }
            Err(error) => {
                if errors % QUIET_ERRORS == 0 {
                    tracing::warn!(%error, errors, "the backup cannot be written; trying again");
                }
                (errors, failed) = (errors + 1, Instant::now());
                RETRY
            }
        };
        publish(metrics, archiver.condition());
        if source.leads() || !source.has_leader() {
            follows_since = Instant::now();
        }
        withdraw(metrics, unix_ms(), follows_since.elapsed());
        if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            if let Err(error) = archiver.finish(unix_ms(), source) {
                tracing::warn!(%error, "the backup lacks the last writes; the next start adds them");
            }
            return;
        }
    }
}

fn publish(metrics: &Metrics, condition: Condition) {
    match condition {
        // The last verified time stays true, and the alert takes the newest one of all members.
        Condition::Unknown | Condition::Elsewhere => {}
        Condition::Restorable(time_ms) => metrics.server.backup_archived.set((time_ms / 1000).cast_signed()),
        Condition::Incomplete | Condition::Refused(_) => metrics.server.backup_archived.set(UNVERIFIED),
    }
    metrics.server.backup_elsewhere.set(i64::from(condition == Condition::Elsewhere));
    for refusal in Refusal::ALL {
        let gauge = metrics.server.backup_refused.with_label_values(&[refusal.word()]);
        gauge.set(i64::from(condition == Condition::Refused(refusal)));
    }
}

/// Withdraws a verified time that could hide a late backup because its clock was ahead: one in the future, and that of a
/// member that has followed another leader for a while.
fn withdraw(metrics: &Metrics, now_ms: u64, followed: Duration) {
    let archived = &metrics.server.backup_archived;
    if followed >= STEADY || archived.get() > ((now_ms + JUMP_MS) / 1000).cast_signed() {
        archived.set(UNVERIFIED);
    }
}

/// The member as the source of the archive.
struct Leader {
    member: MemberHandle,
    /// Directory of its log.
    wal: PathBuf,
    tokio: Handle,
}

impl Leader {
    /// Whether the member may belong to a second cluster, which must not take the archive over. A start looks for one.
    fn may_yield(&self) -> bool {
        let condition = self.member.condition();
        condition.yields || condition.phase == Phase::Starting
    }
}

impl Source for Leader {
    fn cluster_id(&self) -> u64 {
        self.member.standing().cluster_id
    }

    fn has_leader(&self) -> bool {
        self.member.standing().leader != 0 && !self.may_yield()
    }

    fn leads(&self) -> bool {
        let standing = self.member.standing();
        standing.leader == standing.member_id
            && standing.raft_term == self.member.raft_status().term
            // Its revisions would not fit the archived ones.
            && self.member.condition().damage != Some(Damage::Diverged)
            && !self.may_yield()
    }

    fn is_disputed(&self) -> bool {
        matches!(self.member.condition().damage, Some(Damage::Disputed | Damage::Diverged))
    }

    fn is_current(&self) -> bool {
        let ((sender, result), member) = (unbounded(), self.member.clone());
        self.tokio.spawn(async move { sender.send(member.read_barrier().await.is_ok()) });
        result.recv_timeout(BARRIER) == Ok(true)
    }

    fn image(&self) -> Result<Image, String> {
        // Each later restore would have the wrong data, also after the repair of this member.
        if self.is_disputed() {
            return Err("the members have different data; see `stanchion ctl doctor`".to_owned());
        }
        let image = self.tokio.block_on(self.member.image()).map_err(|refusal| refusal.to_string())?;
        base_of(&self.tokio, image, self.member.standing().revision)
    }

    fn hash(&self) -> Receiver<Result<KvHash, String>> {
        let ((sender, result), answer) = (unbounded(), self.member.hash_kv(0));
        self.tokio.spawn(async move {
            let hash = answer.await.map_err(|refusal| refusal.to_string()).map(|answer| KvHash {
                hash: answer.hash,
                compact_revision: answer.compact_revision,
                revision: answer.hash_revision,
            });
            // An error means that the member no longer leads.
            let _ = sender.send(hash);
        });
        result
    }

    fn entry(&self, index: u64) -> Result<Option<Entry>, String> {
        let found = read_entry(Arc::new(RealDisk), &self.wal, index).map_err(|error| error.to_string())?;
        Ok(found.as_ref().map(Entry::from))
    }

    fn entries(&self, index: u64, term: u64) -> Result<Written, String> {
        let log =
            Replay::open(Arc::new(RealDisk), &self.wal, index, term).map_err(|error| error.to_string())?;
        Ok(Box::new(log.map(|entry| entry.as_ref().map(Entry::from).map_err(ToString::to_string))))
    }
}

/// Returns the content of a base at `revision`.
fn base_of(tokio: &Handle, image: stanchion_member::Image, revision: i64) -> Result<Image, String> {
    // The name of a base promises all applied entries. A restore refuses a database that ends earlier.
    if image.is_behind {
        return Err("it lacks the last writes, because the disk is full; free some space".to_owned());
    }
    let mut pieces = while_taken(tokio, image.pieces, STALLED);
    let pieces = iter::from_fn(move || pieces.blocking_recv());
    Ok(Image {
        revision,
        time_ms: unix_ms(),
        size: image.size,
        pieces: Box::new(pieces.map(|piece| piece.map_err(|refusal| refusal.to_string()))),
    })
}

/// Passes the pieces of an image on. Closes the image if no piece is taken within `limit`, or when the runtime ends: an
/// open image keeps the database from reusing its pages.
fn while_taken<T: Send + 'static>(
    tokio: &Handle,
    mut pieces: mpsc::Receiver<T>,
    limit: Duration,
) -> mpsc::Receiver<T> {
    let (sender, taken) = mpsc::channel(1);
    tokio.spawn(async move {
        while let Some(piece) = pieces.recv().await {
            if sender.send_timeout(piece, limit).await.is_err() {
                return;
            }
        }
    });
    taken
}

#[cfg(test)]
mod tests;

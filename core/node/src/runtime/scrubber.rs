//! The scrubber: reads the database, its checkpoint, the log and the newest snapshot file, and checks them. After each
//! pass, the member compares its hash with those of its peers.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use stanchion_member::Reads as _;
use stanchion_mvcc::Store;
use stanchion_replica::member::DatabaseFiles;
use stanchion_replica::repair::{Part, Remedy, Verdict, is_comparable, judge, read_log_end};
use stanchion_replica::snapshot::of_image;
use stanchion_sync::Queue;

use super::corruption::others;
use super::handle::Handle;
use crate::channel::Channel;
use crate::inboxes::{ToCommitter, ToWriter};
use crate::peers::ask_hashes;
use crate::shared::Shared;

/// Maximum time from the start to the first pass. A member that restarts often is thus checked too.
const FIRST_PASS: Duration = Duration::from_secs(300);
/// Maximum pause after an incomplete pass.
const RETRY: Duration = Duration::from_secs(60);
/// Growth of the database in bytes from which a pass no longer rests. Its read keeps pages from being used again.
const GROWTH_MAX: u64 = 16 << 20;

/// Interval at which a member looks whether a comparison is due.
const LOOK: Duration = Duration::from_secs(1);
/// Maximum pause after a comparison without a result.
const COMPARISON_PAUSE_MAX: Duration = Duration::from_secs(3600);
/// Number of comparisons without a result after which a starting member serves clients, and the pause between them.
const ATTEMPTS_AT_START: (u32, Duration) = (5, Duration::from_millis(50));

pub(super) struct Scrubber {
    pub(super) shared: Arc<Shared>,
    pub(super) files: DatabaseFiles,
    /// Time between two passes; `None` = no passes.
    pub(super) interval: Option<Duration>,
    pub(super) to_writer: Arc<Queue<ToWriter>>,
    /// Receives an item when the thread must stop.
    pub(super) stop: Arc<Channel<()>>,
}

impl Scrubber {
    pub(super) fn run(self) {
        let Some(interval) = self.interval else { return };
        let last = self.shared.damage.journal(|journal| journal.events().last().and_then(|last| last.remedy));
        let mut pause = if last == Some(Remedy::None) { Duration::ZERO } else { interval.min(FIRST_PASS) };
        loop {
            self.stop.wait_until(Instant::now() + pause);
            if !self.stop.is_empty() {
                return;
            }
            let began = Instant::now();
            pause = interval.min(RETRY);
            if self.pass() {
                tracing::debug!(took = ?began.elapsed(), "the scrubber has read all files");
                *self.shared.scrubbed.lock() = Instant::now();
                self.shared.metrics.server.scrub_passes.inc();
                pause = interval;
            }
        }
    }

    /// Checks all files. Returns false if it was interrupted.
    fn pass(&self) -> bool {
        let store = self.shared.store.now();
        store.verify_checkpoint(&mut self.paced());
        self.check_snapshot(&store);
        let has_read_log = self.check_log();
        self.check_database(&store) && has_read_log
    }

    fn paced(&self) -> impl FnMut() -> bool {
        crate::pacer::paced(&self.shared, &self.stop)
    }

    fn check_database(&self, store: &Store) -> bool {
        let (size, mut rest) = (store.size(), self.paced());
        let mut go_on = || {
            let defragments = self.shared.metrics.backend.defrag_inflight.get() > 0;
            !defragments && if store.size() > size + GROWTH_MAX { self.stop.is_empty() } else { rest() }
        };
        // The store reports damage itself.
        store.read().verify(&mut go_on).unwrap_or_else(|error| error.is_damage())
    }

    fn check_log(&self) -> bool {
        let DatabaseFiles { disk, layout, .. } = &self.files;
        let check = || {
            // The log writer replaces a damaged end at its next sync.
            let Some(end) = read_log_end(&**disk, layout) else { return Ok(true) };
            end.check(disk.clone(), &layout.wal, &mut self.paced())
        };
        // The log writer may have removed or added a segment meanwhile.
        check().or_else(|_| check()).unwrap_or_else(|error| {
            if error.is_damage() {
                self.shared.damage.found(Part::Log, &error);
            }
            false
        })
    }

    fn check_snapshot(&self, store: &Store) {
        let Ok((_, broken)) = self.files.snapshots.load_newest() else { return };
        let Some(broken) = broken.first() else { return };
        if let Ok(snapshot) = store.commit().and_then(|_| of_image(&store.read())) {
            self.to_writer.push(ToWriter::RenewSnapshot(Box::new(snapshot)));
            self.shared.damage.rewritten(Part::Snapshot, &format_args!("{}: {}", broken.name, broken.damage));
        }
    }
}

/// Compares a database without checksums of its own with the peers. Gives up if too few of them answer.
pub(super) async fn verify_at_start(handle: &Handle) {
    let (attempts, pause) = ATTEMPTS_AT_START;
    for _ in 0..attempts {
        if handle.shared.store.now().is_verified() || compare(handle).await != Verdict::Unknown {
            return;
        }
        tokio::time::sleep(pause).await;
    }
    tracing::warn!("the database could not be compared with the peers; serving it unchecked");
}

/// Compares the store with the peers after each pass of the scrubber, and while it is not verified. Ends with the member.
pub(super) async fn keep_comparing(handle: Weak<Handle>) {
    let (mut compared, mut pause) = (Instant::now(), LOOK);
    loop {
        tokio::time::sleep(pause).await;
        let Some(member) = handle.upgrade() else { return };
        let began = Instant::now();
        if *member.shared.scrubbed.lock() <= compared && member.shared.store.now().is_verified() {
            continue;
        }
        if matches!(compare(&member).await, Verdict::Confirmed(_)) {
            (compared, pause) = (began, LOOK);
        } else {
            pause = (pause * 4).min(COMPARISON_PAUSE_MAX);
        }
    }
}

/// Compares the hash of the store with those of the peers, and acts on the verdict.
async fn compare(handle: &Handle) -> Verdict {
    let (shared, own) = (&handle.shared, handle.shared.identity.member_id);
    let is_alone = shared.view.read().cluster.voters().map(|voter| voter.id).eq([own]);
    if !is_alone && handle.read_barrier().await.is_err() {
        return Verdict::Unknown;
    }
    let store = shared.store.now();
    let verdict = if is_alone { Verdict::Confirmed(Vec::new()) } else { ask(handle, store.clone()).await };
    let checks = handle.config.corruption;
    match &verdict {
        Verdict::Confirmed(wrong) => {
            if !store.is_verified()
                && let Ok(Err(error)) = tokio::task::spawn_blocking(move || store.mark_verified()).await
            {
                handle.to_committer.push(ToCommitter::Failed(error));
            }
            for member_id in wrong {
                tracing::warn!(peer = %format_args!("{member_id:x}"), "a peer has other data than the majority");
            }
        }
        // These checks raise an alarm instead.
        Verdict::Damaged if checks.period.is_some() || checks.compaction_period.is_some() => {}
        Verdict::Damaged => {
            shared.damage.found(Part::Database, &"the majority of the members has other data")
        }
        Verdict::Disputed => tracing::error!("the members have different data, and no majority agrees"),
        Verdict::Unknown => {}
    }
    verdict
}

async fn ask(handle: &Handle, store: Arc<Store>) -> Verdict {
    let (identity, began) = (handle.shared.identity, Instant::now());
    let hashed = store.clone();
    let Ok(Ok(hash)) = tokio::task::spawn_blocking(move || hashed.hash_kv(0)).await else {
        return Verdict::Unknown;
    };
    // A peer needs about as long as this member.
    let asker = handle.peers.asker().within(handle.config.request_timeout + 4 * began.elapsed());
    // For the revision of a compaction, a peer answers with the hash from before it, which is not comparable. Its hash of the
    // current revision is, unless a write has followed.
    let is_compacted = hash.revision == hash.compact_revision;
    let revision = if is_compacted { 0 } else { hash.revision };
    let mut peers = ask_hashes(&asker, others(handle), identity.cluster_id, revision).await;
    peers.retain(|peer| !is_compacted || peer.current_revision == hash.revision);
    let verdict = judge(&handle.shared.view.read().cluster, identity.member_id, hash, &peers);
    match verdict {
        Verdict::Damaged | Verdict::Disputed if !is_comparable(&store, hash) => Verdict::Unknown,
        verdict => verdict,
    }
}

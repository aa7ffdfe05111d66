//! Free space of the disk: its measurement, the reserve for a full disk, and a warning at start that names the files that
//! the member no longer needs. `stanchion_replica::space::disk` has the limits.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use stanchion_disk::{Disk, File, OpenOptions, RealDisk};
use stanchion_observe::metrics::Metrics;
use stanchion_replica::boot::Layout;
use stanchion_replica::small_file;
use stanchion_replica::space::disk::{FreeSpace, RESERVE, USABLE_FROM};
use stanchion_sync::Mutex;
use stanchion_wal::{SEGMENT_SIZE, SegmentName};

use crate::shared::Supervision;

/// The space on the file systems of the log and the database.
pub(crate) struct DiskSpace {
    layout: Layout,
    metrics: Arc<Metrics>,
    state: Mutex<State>,
    is_full: AtomicBool,
    /// `u64::MAX` if it is unknown.
    free_for_database: AtomicU64,
    supervision: Arc<Supervision>,
}

#[derive(Default)]
struct State {
    space: FreeSpace,
    /// The result of the allocation since the disk was last full. A failed one is not repeated.
    reserve: Option<io::Result<Arc<dyn File>>>,
}

impl DiskSpace {
    pub(crate) fn new(layout: &Layout, metrics: Arc<Metrics>, supervision: Arc<Supervision>) -> DiskSpace {
        let (state, is_full) = Default::default();
        let free_for_database = AtomicU64::new(free(&layout.snap).unwrap_or(u64::MAX));
        DiskSpace { layout: layout.clone(), metrics, state, is_full, free_for_database, supervision }
    }

    /// Free bytes on the disk of the database at the last measurement.
    pub(crate) fn free_for_database(&self) -> Option<u64> {
        Some(self.free_for_database.load(Ordering::Relaxed)).filter(|free| *free != u64::MAX)
    }

    /// Whether the last measurement has found a full disk.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Measures the free space, and allocates or releases the reserve. `database` is the size of the database in bytes.
    pub(crate) fn measure(&self, database: u64) {
        let mut state = self.state.lock();
        let [log, snap] = [&self.layout.wal, &self.layout.snap].map(|dir| Some((free(dir)?, dir.display())));
        self.free_for_database.store(snap.as_ref().map_or(u64::MAX, |one| one.0), Ordering::Relaxed);
        let Some((free, dir)) = log.into_iter().chain(snap).min_by_key(|one| one.0) else {
            return;
        };
        self.metrics.server.disk_free.set(i64::try_from(free).unwrap_or(i64::MAX));
        let space = state.space.after(free, database);
        if space == FreeSpace::Full {
            state.reserve = None;
        } else if state.reserve.is_none() && free >= USABLE_FROM {
            let reserve = self.reserve();
            state.reserve =
                Some(reserve.inspect_err(|error| tracing::warn!(%error, "failed to reserve disk space")));
        }
        self.is_full.store(space == FreeSpace::Full, Ordering::Relaxed);
        let before = std::mem::replace(&mut state.space, space);
        if before != space {
            self.supervision.wake();
        }
        match (before, space) {
            (FreeSpace::Enough | FreeSpace::Low, FreeSpace::Full) => {
                tracing::error!(%dir, free, "the disk is full: free some space")
            }
            (FreeSpace::Enough, FreeSpace::Low) => {
                tracing::warn!(%dir, free, "the disk has little space left")
            }
            (FreeSpace::Full, FreeSpace::Enough | FreeSpace::Low) => {
                tracing::info!(%dir, free, "the disk has space again")
            }
            _ => {}
        }
    }

    /// Stores whether the disk is the cause of this member's alarm `NOSPACE`, for the next start.
    pub(crate) fn remember_alarm(&self, is_raised: bool) {
        let mark = &self.layout.disk_full;
        let stored = if is_raised {
            small_file::write(&RealDisk, mark, &[])
        } else {
            small_file::remove(&RealDisk, mark)
        };
        if let Err(error) = stored {
            tracing::warn!(file = %mark.display(), %error, "failed to record the cause of the alarm NOSPACE");
        }
    }

    /// Allocates the reserve as a file without a name, which ends with the process.
    fn reserve(&self) -> io::Result<Arc<dyn File>> {
        // A start removes files with such names.
        let path = self.layout.snap.join("tmp0");
        let options = OpenOptions { write: true, create: true, ..OpenOptions::default() };
        let file = RealDisk.open(&path, options)?;
        let blocks = file.allocate(0, RESERVE).and_then(|()| path.metadata()).map(|found| found.blocks());
        RealDisk.remove_file(&path)?;
        // ZFS, and systems without `fallocate`, only extend the file.
        if blocks? * 512 < RESERVE {
            fill(&*file)?;
        }
        Ok(file)
    }
}

/// Writes the reserve with random bytes, which a file system can neither compress nor deduplicate.
fn fill(file: &dyn File) -> io::Result<()> {
    let mut xorshift = RandomState::new().hash_one(()) | 1;
    let mut piece = vec![0; RESERVE as usize / 16];
    for offset in (0..RESERVE).step_by(piece.len()) {
        for word in piece.as_chunks_mut().0 {
            xorshift ^= xorshift << 13;
            xorshift ^= xorshift >> 7;
            xorshift ^= xorshift << 17;
            *word = xorshift.to_le_bytes();
        }
        file.write_all_at(&piece, offset)?;
    }
    Ok(())
}

/// Logs a warning if the disk has no space for another log segment. `base` is the index after which a start reads
/// the log.
///
/// A member stops when it cannot write. A service manager starts it again, so the warning is repeated.
pub(crate) fn warn_if_low(disk: &dyn Disk, layout: &Layout, base: u64) {
    let low = [&layout.wal, &layout.snap]
        .into_iter()
        .find_map(|dir| Some((dir, free(dir).filter(|free| *free < SEGMENT_SIZE)?)));
    let Some((dir, free)) = low else { return };
    let list = |dir: &Path| disk.list(dir).unwrap_or_default();
    let broken = [&layout.wal, &layout.snap].into_iter().flat_map(|dir| {
        let names = list(dir).into_iter().filter(|name| name.ends_with(".broken"));
        names.map(|name| dir.join(name)).collect::<Vec<_>>()
    });
    let removable: Vec<PathBuf> = broken.chain(unneeded(&layout.wal, &list(&layout.wal), base)).collect();
    tracing::warn!(
        dir = %dir.display(),
        free,
        ?removable,
        "the disk is nearly full, and the member stops when it cannot write: free some space; of the member's own \
         files, remove none but the removable ones"
    );
}

/// Whether an operation failed because the disk, or a quota of the file system, is full.
pub(crate) fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
    kinds.any(|kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
}

/// Free bytes of the file system of a file or directory.
pub(crate) fn free(dir: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(dir).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Log segments whose entries are all at or before `base`, oldest first.
fn unneeded(wal: &Path, names: &[String], base: u64) -> Vec<PathBuf> {
    let mut segments: Vec<SegmentName> = names.iter().filter_map(|name| SegmentName::parse(name)).collect();
    segments.sort_unstable();
    let needed = segments.iter().rposition(|segment| segment.index <= base).unwrap_or(0);
    segments[..needed].iter().map(|segment| wal.join(segment.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use stanchion_api::etcdserverpb as pb;
    use stanchion_api::raft_request::RequestKind;
    use stanchion_disk::{Faults, SimDisk};
    use stanchion_member::refusal::{DISK_FULL, RpcError};
    use stanchion_member::{Caller, Inspection as _, Reads as _, Writes as _};

    use super::*;
    use crate::runtime::Runtime;
    use crate::runtime::supervisor::tests::config;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_only_voter_serves_reads_while_its_disk_is_full() {
        let disk = SimDisk::new(1);
        let metrics = Arc::new(Metrics::new(false).unwrap());
        let config = config(Path::new("/data"));
        let runtime = Runtime::start_on(Arc::new(disk.clone()), config, &metrics).await.unwrap();
        let member = &runtime.handle;
        let mut revision = 0;
        let mut put = async || {
            let put = pb::PutRequest { key: "k".into(), value: vec![7; 4096].into(), ..Default::default() };
            let put = member.propose(Caller::default(), RequestKind::Put, put.encode_to_vec().into()).await?;
            revision = pb::PutResponse::decode(put).unwrap().header.unwrap().revision;
            Ok::<_, RpcError>(())
        };
        put().await.unwrap();
        assert!(!member.image().await.unwrap().is_behind);
        disk.set_faults(Faults { space_bytes: Some(0), ..Faults::default() });
        // The log continues in the space that it has allocated.
        let refusal = loop {
            if let Err(refusal) = put().await {
                break refusal;
            }
        };
        assert_eq!(refusal, DISK_FULL);
        let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
        let found = member.range(Caller::default(), range).await.unwrap().into_bytes().unwrap();
        let found = pb::RangeResponse::decode(found).unwrap();
        assert_eq!(found.kvs[0].mod_revision, revision, "acknowledged writes are visible");
        let mut errors = member.status().await.unwrap().errors;
        // The supervisor raises this alarm at the same time.
        errors.retain(|error| !error.ends_with("alarm:NOSPACE"));
        assert_eq!(errors, [DISK_FULL.message]);
        let mut image = member.image().await.unwrap();
        let mut sent = 0;
        while let Some(piece) = image.pieces.recv().await {
            sent += piece.unwrap().len() as u64;
        }
        assert_eq!(sent, image.size, "the last commit can be saved");
        assert!(image.is_behind);
        runtime.stop().unwrap();
    }

    #[test]
    fn segments_that_a_start_reads_are_needed() {
        let name = |seq, index| SegmentName { seq, index }.to_string();
        let names = [name(2, 20), "1.tmp".to_owned(), name(0, 0), name(1, 10)];
        for (base, expected) in [(0, 0), (9, 0), (10, 1), (19, 1), (20, 2), (99, 2)] {
            let unneeded = unneeded(Path::new("/wal"), &names, base);
            let all = [name(0, 0), name(1, 10)].map(|name| Path::new("/wal").join(name));
            assert_eq!(unneeded, all[..expected], "{base}");
        }
    }
}

//! Copies the database out of a snapshot file and verifies its checksum at the same time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Receiver, Sender, unbounded};
use ring::digest::{Context, Digest, SHA256};
use stanchion_disk::{Disk, File, OpenOptions};
use stanchion_snap::DIR_MODE;

use super::missing;
use crate::failure::Failure;
use crate::output::go_text;
use crate::progress::Ticker;
use crate::util::error;

/// Size of the SHA-256 checksum after the database.
const HASH_BYTES: u64 = 32;
/// Database files consist of whole pages, and page sizes are multiples of this number of bytes.
const SECTOR_BYTES: u64 = 512;
const BLOCK_BYTES: u64 = 1 << 20;
/// Number of copied bytes after which a sync to disk starts.
const FLUSH_BYTES: u64 = 64 << 20;
/// Maximum number of blocks that are copied but not hashed yet. They should fit into the processor's cache.
const BLOCKS: usize = 4;
/// Number of bytes at the end of the file that are copied without waiting for the hash. Hashing takes longer than
/// copying, so the caller can sync and change the copy while they are hashed.
const AHEAD_BYTES: u64 = 64 << 20;

/// Comparison of a snapshot with its checksum, which may still run after the copy is complete.
#[must_use = "the copy may be damaged"]
pub(super) struct Check {
    snapshot: PathBuf,
    expected: [u8; HASH_BYTES as usize],
    /// `None` if the user skips the comparison.
    hasher: Option<Hasher>,
}

impl Check {
    /// For a source that is already verified.
    pub(super) fn none() -> Check {
        Check { snapshot: PathBuf::new(), expected: [0; HASH_BYTES as usize], hasher: None }
    }

    /// Waits for the result.
    pub(super) fn finish(self) -> Result<(), Failure> {
        let Some(Hasher { blocks, thread, .. }) = self.hasher else { return Ok(()) };
        drop(blocks);
        let found = thread.join().map_err(|_| error("the thread that hashes has failed"))?;
        if found.as_ref() == self.expected {
            return Ok(());
        }
        Err(error(format_args!(
            "expected sha256 {}, got {}: checksum mismatch\n{} is damaged. Use another snapshot.",
            hex::encode(self.expected),
            hex::encode(found),
            self.snapshot.display()
        )))
    }
}

/// Thread that hashes blocks and returns them for further use.
struct Hasher {
    blocks: Sender<Vec<u8>>,
    free: Receiver<Vec<u8>>,
    thread: JoinHandle<Digest>,
}

impl Hasher {
    fn start() -> Hasher {
        let (blocks, to_hash) = unbounded::<Vec<u8>>();
        let (give_back, free) = unbounded();
        for _ in 0..BLOCKS {
            let _ = give_back.send(Vec::new());
        }
        let thread = thread::spawn(move || {
            let mut context = Context::new(&SHA256);
            for block in to_hash {
                context.update(&block);
                // The copying thread may have ended.
                let _ = give_back.send(block);
            }
            context.finish()
        });
        Hasher { blocks, free, thread }
    }
}

/// Copies the database from the snapshot file `from` to `to` and creates the parent directory. The caller
/// must sync the file, and must not publish it before the check has succeeded.
pub(super) fn copy(disk: &Arc<dyn Disk>, from: &Path, to: &Path, check_hash: bool) -> Result<Check, Failure> {
    let failed = |path: &Path, cause: io::Error| match cause.kind() {
        io::ErrorKind::NotFound => missing(path),
        _ => error(format_args!("copy {}: {}", path.display(), go_text(&cause))),
    };
    let source = disk.open(from, OpenOptions::read()).map_err(|cause| failed(from, cause))?;
    let len = source.len().map_err(|cause| failed(from, cause))?;
    let has_hash = len % SECTOR_BYTES == HASH_BYTES;
    if check_hash && !has_hash {
        return Err(error(
            "snapshot missing hash but --skip-hash-check=false\nThe file is cut off, or a database that was copied from a \
             data directory. Use --skip-hash-check only for the latter.",
        ));
    }
    let len = if has_hash { len - HASH_BYTES } else { len };
    let mut expected = [0; HASH_BYTES as usize];
    if check_hash {
        source.read_exact_at(&mut expected, len).map_err(|cause| failed(from, cause))?;
    }
    let dir = to.parent().unwrap_or(Path::new("."));
    disk.create_dir_all(dir, DIR_MODE).map_err(|cause| failed(dir, cause))?;
    let target = disk.open(to, OpenOptions::create_new()).map_err(|cause| failed(to, cause))?;

    let copied = Arc::new(AtomicU64::new(0));
    let seen = Arc::clone(&copied);
    let _progress = Ticker::show("copying the snapshot", len, move || seen.load(Ordering::Relaxed));
    let hasher = check_hash.then(Hasher::start);
    pump(&*source, &*target, len, hasher.as_ref(), &copied).map_err(|cause| failed(to, cause))?;
    Ok(Check { snapshot: from.to_owned(), expected, hasher })
}

/// Copies `len` bytes and passes them to the hasher. Another thread syncs them to disk meanwhile.
fn pump(
    source: &dyn File,
    target: &dyn File,
    len: u64,
    hasher: Option<&Hasher>,
    copied: &AtomicU64,
) -> io::Result<()> {
    thread::scope(|scope| {
        let (flush, due) = unbounded::<()>();
        let flusher = scope.spawn(move || due.iter().try_for_each(|()| target.sync_data()));
        let (mut at, mut block) = (0, Vec::new());
        while at < len {
            block = match hasher {
                Some(hasher) if len - at > AHEAD_BYTES => hasher.free.recv().map_err(io::Error::other)?,
                Some(hasher) => hasher.free.try_recv().unwrap_or_default(),
                None => block,
            };
            block.resize(BLOCK_BYTES.min(len - at) as usize, 0);
            source.read_exact_at(&mut block, at)?;
            target.write_all_at(&block, at)?;
            at += block.len() as u64;
            copied.store(at, Ordering::Relaxed);
            if at.is_multiple_of(FLUSH_BYTES) {
                // Sending fails only after a sync error, which the join below returns.
                let _ = flush.send(());
            }
            if let Some(hasher) = hasher {
                hasher.blocks.send(std::mem::take(&mut block)).map_err(io::Error::other)?;
            }
        }
        drop(flush);
        flusher.join().map_err(|_| io::Error::other("the thread that syncs has failed"))?
    })
}

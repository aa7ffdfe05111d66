//! Replacement of a damaged database by that of a peer: the running member receives and checks a copy, and its next start swaps
//! the files.
//!
//! The log takes the copy like a leader's snapshot: it keeps its later entries if it contains the copy's last one, and
//! otherwise continues from there. The repair stays pending until the end of the swap, so a crash repeats that.

use std::path::Path;
use std::sync::Arc;

use stanchion_mvcc::{Recovered, Store};
use stanchion_snap::{DIR_MODE, Receiver, Snapshotter};

use super::voter::Log;
use super::{Journal, Now, Part, Remedy, SPACE_LEFT, Start, difference, set_database_aside};
use crate::apply::stored_cluster;
use crate::boot::{BootError, Booted, Layout, at, record_snapshot};
use crate::snapshot::{keep_disputed, of_image};
use crate::supervisor::Outcome;

/// The index under which a copy is received. No snapshot has it, and no truncation of the log removes its file.
const UNCHECKED: u64 = u64::MAX;

/// The files of a running member, for [`Job::Fetch`](crate::supervisor::Job::Fetch).
#[derive(Debug)]
pub struct Recipient {
    start: Start,
    snapshots: Arc<Snapshotter>,
    member_id: u64,
}

impl Recipient {
    /// Creates the recipient of the member that `start` has opened.
    #[must_use]
    pub fn new(start: Start, booted: &Booted) -> Recipient {
        Recipient { start, snapshots: booted.snapshots.clone(), member_id: booted.identity.member_id }
    }

    /// The outcome of the job if `--max-repairs-per-day` forbids the pending repair. `seconds` is the time since 1970.
    #[must_use]
    pub fn refusal(&self, journal: &Journal, seconds: u64) -> Option<Outcome> {
        let what = journal.pending().map_or("", |event| &event.what);
        self.start.allow(journal, what, seconds).err().map(|error| Outcome::Forbidden(error.to_string()))
    }

    /// Begins to receive a database. The damaged one stays, because the donor may be damaged too.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn receive(&self) -> Result<Receiver, BootError> {
        let Start { disk, layout, .. } = &self.start;
        // The damage may be the deletion of this directory.
        disk.create_dir_all(&layout.snap, DIR_MODE).map_err(at(&layout.snap))?;
        Ok(self.snapshots.receive_database(UNCHECKED)?)
    }

    /// Ends a download of `size` bytes, and compares it with its checksums and with the member's `own` store. Only a copy that
    /// passes stays on the disk. Returns the outcome of the job.
    #[must_use]
    pub fn check(&self, receiver: Receiver, size: u64, own: &Store) -> Outcome {
        let outcome = match self.find_difference(receiver, size, own) {
            Ok(Some(part)) => Outcome::Differs(part),
            Ok(None) => self.snapshots.install_database(UNCHECKED, Layout::FETCHED).into(),
            Err(reason) => Outcome::Failed(reason),
        };
        if !matches!(outcome, Outcome::Done) {
            self.start.discard_copy(&self.snapshots);
        }
        outcome
    }

    /// Removes the copy. Returns the outcome of [`Job::DiscardCopy`](crate::supervisor::Job::DiscardCopy).
    #[must_use]
    pub fn discard(&self) -> Outcome {
        self.start.discard_copy(&self.snapshots);
        Outcome::Done
    }

    fn find_difference(&self, receiver: Receiver, size: u64, own: &Store) -> Result<Option<String>, String> {
        let Start { disk, layout, .. } = &self.start;
        let (copy, recovered) =
            self.start.open_checked(&receiver.finish(size).map_err(|error| error.to_string())?)?;
        if stored_cluster(&copy.read()).map_err(unfit)?.member(self.member_id).is_none() {
            return Err(unfit("it does not know this member"));
        }
        let in_rows = |own: &Store| difference::in_rows(disk, own, &copy);
        let in_all = |own: &Store| difference::in_records(own, &copy, &recovered).or_else(|| in_rows(own));
        if own.path() == layout.db {
            // A member without keys replaces its database also during a dispute.
            return Ok((own.revision() > 1).then(|| in_all(own)).flatten());
        }
        // The member cannot serve from its file, so a difference only keeps that. A sound one is too old for the log.
        let part = match self.start.open_checked(&layout.db) {
            Ok((own, _)) => in_all(&own),
            Err(_) => Store::open_rows(disk.clone(), &layout.db).ok().and_then(|(own, _)| in_rows(&own)),
        };
        if let Some(part) = part {
            tracing::warn!(part, "the donor's database differs from the sound data of this member");
            keep_disputed(&**disk, &layout.db, copy.applied().index).map_err(|error| error.to_string())?;
        }
        Ok(None)
    }
}

impl Start {
    /// Replaces the database by the checked copy, if that exists and the repair is pending.
    pub(super) fn swap(&self, journal: &mut Journal, now: Now) -> Result<(), BootError> {
        let (Start { disk, layout, .. }, path) = (self, self.layout.fetched());
        if journal.pending().is_none() || !disk.exists(&path).map_err(at(&path))? {
            return Ok(());
        }
        let Log { mut wal, snapshots, mark, .. } = Log::open(self)?;
        // The copy may have been damaged since its check, and a leader's snapshot may have passed it.
        let opened =
            self.open_checked(&path).and_then(|(copy, _)| match of_image(&copy.read()).map_err(unfit)? {
                snapshot if snapshot.metadata.index < mark.index => Err(unfit("it is older than the log")),
                snapshot => Ok((snapshot, copy.is_verified(), copy.size())),
            });
        let opened =
            opened.inspect_err(|error| tracing::warn!(%error, "the repair of the database begins again"));
        let Ok((snapshot, is_verified, size)) = opened else { return Ok(()) };
        // No majority has confirmed a database without checksums.
        if journal.has_differed() || !is_verified {
            keep_disputed(&**disk, &layout.db, snapshot.metadata.index)?;
        }
        set_database_aside(&**disk, layout, now.free >= size.saturating_add(SPACE_LEFT))?;
        if snapshot.metadata.index > mark.index && !crate::is_mutant!(FetchedWithoutRecord) {
            record_snapshot(&mut wal, &snapshots, &snapshot)?;
        }
        disk.rename(&path, &layout.db).and_then(|()| disk.sync_dir(&layout.snap)).map_err(at(&path))?;
        journal.close(Part::Database, Remedy::Fetched)
    }

    /// Removes the copy, checked or not. The next download replaces a file that remains.
    pub(super) fn discard_copy(&self, snapshots: &Snapshotter) {
        let paths = snapshots.database(UNCHECKED).into_iter().chain([self.layout.fetched()]);
        for path in paths.filter(|path| matches!(self.disk.exists(path), Ok(true))) {
            let _ = self.disk.remove_file(&path);
        }
    }

    /// Opens a database for reading, and compares all of it with its checksums if it has any.
    fn open_checked(&self, path: &Path) -> Result<(Store, Recovered), String> {
        Store::open_with(self.disk.clone(), path, &self.read_only()).map_err(unfit)
    }
}

fn unfit(reason: impl std::fmt::Display) -> String {
    format!("the new database is refused: {reason}")
}

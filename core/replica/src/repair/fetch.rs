//! Replacement of a damaged database by that of a peer.
//!
//! The log takes the database like a leader's snapshot: it keeps its later entries if it contains the database's last one, and
//! otherwise continues from there. The repair stays pending until its end, so a crash repeats it.

use std::path::Path;

use stanchion_mvcc::Store;
use stanchion_raft::{ConfState, Snapshot};
use stanchion_snap::{Receiver, Snapshotter};
use stanchion_wal::{Entry, SnapshotMark, Wal, newest_snapshot};

use super::{
    Journal, Now, Part, Remedy, RepairError, SPACE_LEFT, Start, difference, peers_can_repair, read_log_end,
    set_database_aside,
};
use crate::apply::stored_cluster;
use crate::boot::{BootError, Identity, identity, install_database, record_snapshot};
use crate::membership::{Cluster, Member};
use crate::older;
use crate::snapshot::{UNLISTED, keep_disputed, of_image};
use crate::supervisor::{Damage, Finding};

/// Free bytes that a fetch needs next to the database, for the snapshot file and the journal.
const MARGIN: u64 = 1_000_000;

/// Checks that a disk with `free` bytes can take a peer's database of `size` bytes next to the own one.
///
/// # Errors
/// [`RepairError::NoSpace`].
pub fn check_space(size: u64, free: u64) -> Result<(), RepairError> {
    let needed = size.saturating_add(MARGIN);
    if free < needed { Err(RepairError::NoSpace { needed }) } else { Ok(()) }
}

/// A member with a sound log and a damaged database. It holds the lock of the log.
#[derive(Debug)]
pub struct Recipient {
    start: Start,
    identity: Identity,
    wal: Wal,
    snapshots: Snapshotter,
    /// Index of the newest snapshot record.
    base: u64,
    /// The committed entries after it.
    entries: Vec<Entry>,
    /// The members according to the log; empty if it does not name them.
    cluster: Cluster,
    peer_urls: Vec<String>,
    /// Whether the damaged database becomes `db.broken`.
    keep: bool,
}

impl Recipient {
    pub(super) fn open(start: &Start, journal: &Journal) -> Result<Recipient, BootError> {
        let Start { disk, layout, .. } = start;
        let mark = newest_snapshot(disk, &layout.wal)?;
        let mut log = Wal::open_at(disk.clone(), &layout.wal, mark.id(), start.wal_options)?;
        if let Some(end) = read_log_end(&**disk, layout) {
            log = log.reaching(end);
        }
        let (wal, recovery, mut entries) = log.read_all()?;
        let identity = identity(&layout.wal, &recovery.metadata)?;
        let (snapshots, _) = Snapshotter::open(disk.clone(), &layout.snap)?;
        let cluster = members_of_log(&snapshots, &mark, &entries);
        let others = cluster.members().filter(|member| member.id != identity.member_id);
        let peer_urls = others.flat_map(|member| &member.peer_urls).chain(journal.peers()).cloned().collect();
        entries.retain(|entry| entry.index <= recovery.hard_state.commit);
        Ok(Recipient {
            start: start.clone(),
            identity,
            wal,
            snapshots,
            base: mark.index,
            entries,
            cluster,
            peer_urls,
            keep: true,
        })
    }

    /// Whether the cluster can repair this member. A new member may not know its cluster yet.
    pub(super) fn has_peers(&self) -> bool {
        let own = self.identity.member_id;
        self.cluster.member(own).is_none() || peers_can_repair(&self.cluster, own)
    }

    /// Ids of the member and its cluster.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// URLs at which other members have been. They know the current members.
    #[must_use]
    pub fn peer_urls(&self) -> &[String] {
        &self.peer_urls
    }

    /// Begins to receive a database of `size` bytes. The damaged one stays until the new one is checked, because the donor
    /// may be damaged too.
    ///
    /// # Errors
    /// [`RepairError::NoSpace`], and those of the file system.
    pub fn receive(&mut self, size: u64, now: Now) -> Result<Receiver, RepairError> {
        check_space(size, now.free)?;
        self.keep = now.free >= size.saturating_mul(2).saturating_add(SPACE_LEFT);
        Ok(self.snapshots.receive_database(UNLISTED).map_err(BootError::from)?)
    }

    /// Checks and installs the database that the receiver has finished, and ends the repair.
    ///
    /// # Errors
    /// After [`RepairError::Unfit`], receive another database. After [`RepairError::Disputed`], [resume](Start::resume).
    /// If that fails, the next attempt keeps the own file as `db.disputed`.
    pub fn install(&mut self, journal: &mut Journal) -> Result<(), RepairError> {
        let path = self.snapshots.database(UNLISTED).map_err(BootError::from)?;
        // The next attempt needs the space. It replaces a file that remains.
        let (snapshot, is_doubtful) =
            self.check(&path, journal).inspect_err(|_| drop(self.start.disk.remove_file(&path)))?;
        if is_doubtful {
            let db = &self.start.layout.db;
            keep_disputed(&*self.start.disk, db, snapshot.metadata.index)
                .map_err(|source| BootError::Io { path: db.clone(), source })?;
        }
        set_database_aside(&*self.start.disk, &self.start.layout, self.keep)?;
        #[cfg(feature = "mutants")]
        let snapshot = match crate::mutant::active(crate::mutant::Mutant::FetchedWithoutRecord) {
            true => Snapshot::default(),
            false => snapshot,
        };
        if snapshot.metadata.index > self.base {
            record_snapshot(&mut self.wal, &self.snapshots, &snapshot)?;
        }
        install_database(&self.snapshots, &self.start.layout, UNLISTED).map_err(BootError::from)?;
        Ok(journal.close(Part::Database, Remedy::Fetched)?)
    }

    /// Compares the whole database with its checksums if it has any, and with the own rows. Returns its description,
    /// and whether the own one may have the last right values.
    fn check(&self, path: &Path, journal: &mut Journal) -> Result<(Snapshot, bool), RepairError> {
        let unfit = |error: stanchion_mvcc::Error| RepairError::Unfit(error.to_string());
        let (store, recovered) =
            Store::open_with(self.start.disk.clone(), path, &self.start.read_only()).map_err(unfit)?;
        let cluster = stored_cluster(&store.read()).map_err(unfit)?;
        let snapshot = of_image(&store.read()).map_err(unfit)?;
        let own = self.identity.member_id;
        if cluster.member(own).is_none() && !cluster.is_removed(own) {
            return Err(RepairError::Unfit("it does not know this member".to_owned()));
        }
        if snapshot.metadata.index < self.base {
            return Err(RepairError::Unfit("it is older than the log".to_owned()));
        }
        if journal.has_differed() {
            return Ok((snapshot, true));
        }
        // No majority has confirmed a database without checksums.
        let is_unconfirmed = !store.is_verified();
        let Some(difference) = difference::find(&self.start, &self.entries, store, &recovered) else {
            return Ok((snapshot, is_unconfirmed));
        };
        if difference.can_resume {
            journal.record_finding(0, &Finding::new(Damage::Disputed, &difference.part), false)?;
            return Err(RepairError::Disputed(difference.part));
        }
        tracing::warn!(
            part = difference.part,
            "the donor's database differs from the sound rows of this member"
        );
        Ok((snapshot, true))
    }
}

/// The members at the end of the log, because its commit index may be behind. If the snapshot file is lost, those of its record
/// have no URLs.
fn members_of_log(snapshots: &Snapshotter, mark: &SnapshotMark, entries: &[Entry]) -> Cluster {
    let in_file = older::members_at(snapshots, mark)
        .ok()
        .flatten()
        .filter(|cluster| cluster.members().next().is_some());
    let mut cluster = in_file.unwrap_or_else(|| {
        let ids = mark.conf_state.clone().and_then(|bytes| ConfState::decode(bytes).ok()).unwrap_or_default();
        let member =
            |id: &u64| Member { id: *id, is_learner: ids.learners.contains(id), ..Member::default() };
        Cluster::new(ids.voters.iter().chain(&ids.learners).map(member), [])
    });
    // An unreadable entry stops the member later. The members before it are a sufficient hint.
    let _ = older::follow(&mut cluster, entries, u64::MAX, usize::MAX);
    cluster
}

//! Snapshots for raft, for other members and for etcd's snapshot files.
//!
//! The database file contains the state. A snapshot only names its position in the log and its members.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::{Error, ReadTxn, RecordEditor, schema};
use stanchion_raft::{ConfState, Snapshot, SnapshotMetadata};
use stanchion_snap::{Receiver, Snapshotter};
use stanchion_wal::SnapshotMark;

use crate::apply::stored_cluster;
use crate::boot::{BootError, at};
use crate::membership::{Cluster, to_v2_json};
use crate::repair::StoredAccess;

/// The beginning of the data of a snapshot with a damaged database. Readers of the v2 store ignore the field.
const DAMAGED: &[u8] = br#"{"Damaged":true,"#;
/// The same for a database that differs from that of another member.
const DISPUTED: &[u8] = br#"{"Disputed":true,"#;
/// The index under which a database is received that no start may install. No snapshot has it.
pub(crate) const UNLISTED: u64 = 0;

/// Describes the database file of a read transaction: its applied entry, its members, and the data that
/// releases up to 3.6 need.
///
/// Uncommitted state in memory is ignored: [commit](stanchion_mvcc::Store::commit) first.
///
/// # Errors
/// Errors of the file, or a record that cannot be read.
pub fn of_image(image: &ReadTxn) -> Result<Snapshot, Error> {
    let file = image.file();
    let applied = schema::applied(&file)?;
    let cluster = stored_cluster(&file)?;
    let version = schema::cluster_version(&file)?;
    Ok(Snapshot {
        data: to_v2_json(&cluster, version.as_deref()).into(),
        metadata: SnapshotMetadata {
            conf_state: conf_state(&cluster),
            index: applied.index,
            term: applied.term,
        },
    })
}

/// Replaces [`of_image`] if damage hides the records. The receiver of a [damaged](mark_damaged) database needs only a position
/// in the log, so the one that raft has `announced` suffices. `None` if the members have changed since.
#[must_use]
pub fn of_position(announced: SnapshotMetadata, cluster: &Cluster) -> Option<Snapshot> {
    (announced.conf_state == conf_state(cluster))
        .then(|| Snapshot { data: to_v2_json(cluster, None).into(), metadata: announced })
}

/// Saves the file of a snapshot. Returns its record for the log. The record before the first entry has no file.
///
/// # Errors
/// Those of the file system.
pub fn save_file(
    snapshots: &Snapshotter,
    snapshot: &Snapshot,
) -> Result<SnapshotMark, stanchion_snap::Error> {
    let mark = SnapshotMark::from(&snapshot.metadata);
    if mark.index > 0 {
        snapshots.save(mark.term, mark.index, &snapshot.encode())?;
    }
    Ok(mark)
}

/// Converts the members to raft's configuration.
#[must_use]
pub fn conf_state(cluster: &Cluster) -> ConfState {
    let ids = |learners: bool| cluster.members().filter(move |m| m.is_learner == learners).map(|m| m.id);
    ConfState::new(&ids(false).collect::<Vec<_>>(), &ids(true).collect::<Vec<_>>())
}

/// Marks a result of [`of_image`] with a damaged database. The receiver takes its place in the log, and applies no more entries.
pub fn mark_damaged(snapshot: &mut Snapshot) {
    mark(snapshot, DAMAGED);
}

/// Marks a result of [`of_image`] while members differ. The receiver keeps its former database, and joins the dispute.
pub fn mark_disputed(snapshot: &mut Snapshot) {
    mark(snapshot, DISPUTED);
}

/// Whether the sender has called [`mark_disputed`].
#[must_use]
pub fn is_disputed(snapshot: &Snapshot) -> bool {
    snapshot.data.starts_with(DISPUTED)
}

fn mark(snapshot: &mut Snapshot, beginning: &[u8]) {
    let fields = snapshot.data.strip_prefix(b"{").expect("the v2 store is an object");
    snapshot.data = [beginning, fields].concat().into();
}

/// Whether the sender has called [`mark_damaged`].
#[must_use]
pub fn is_damaged(snapshot: &Snapshot) -> bool {
    snapshot.data.starts_with(DAMAGED)
}

/// Whether a received database contradicts the own rows up to the revision `checked`, or the own access control. The leader may
/// have damage from before its checksums, so the own file may be the last right one.
pub(crate) fn contradicts(
    own: &ReadTxn,
    checked: i64,
    disk: &Arc<dyn Disk>,
    received: &Path,
) -> Result<bool, Error> {
    let row = own.find_difference(disk.clone(), received, checked, &[]);
    match row.and_then(|row| Ok(row.is_some() || has_other_access(own, disk, received)?)) {
        Err(error) if error.is_damage() => {
            tracing::warn!(%error, "the leader's database could not be compared with the own one");
            // Only its key index makes the own database fail here. A new member has nothing to keep.
            Ok(checked > 1 && own.check_index().is_ok())
        }
        compared => compared,
    }
}

/// Whether the access control of a received database contradicts the own one. Fails if its records are unreadable.
fn has_other_access(own: &ReadTxn, disk: &Arc<dyn Disk>, received: &Path) -> Result<bool, Error> {
    let records = RecordEditor::read_only(disk.clone(), received)?;
    schema::leases(&records)?;
    stored_cluster(&records)?;
    let theirs = StoredAccess::read(&records)?;
    Ok(StoredAccess::read(own).is_ok_and(|own| !own.may_become(&theirs)))
}

/// Moves the database to `db.disputed`, or to `db.disputed.<index>` if that exists.
pub(crate) fn keep_disputed(disk: &dyn Disk, db: &Path, index: u64) -> Result<(), BootError> {
    let mut kept = db.with_extension("disputed");
    if disk.exists(&kept).map_err(at(db))? {
        kept = db.with_extension(format!("disputed.{index}"));
    }
    if disk.exists(db).map_err(at(db))? {
        tracing::error!(
            kept = %kept.display(),
            remedy = "compare it with a snapshot: stanchion util snapshot diff",
            "the members have had different data, and this one needs the database of another one"
        );
        disk.rename(db, &kept).map_err(at(db))?;
    }
    Ok(())
}

/// Receives the database of a leader's snapshot. A damaged one becomes `db.broken`, and never replaces the own one.
///
/// # Errors
/// Those of the file system.
#[derive(Debug)]
pub struct Incoming {
    receiver: Receiver,
    /// The directory, if the database is damaged.
    broken_in: Option<Arc<Snapshotter>>,
}

impl Incoming {
    /// Creates the file.
    pub fn new(snapshots: &Arc<Snapshotter>, snapshot: &Snapshot) -> Result<Incoming, stanchion_snap::Error> {
        let broken_in = is_damaged(snapshot).then(|| snapshots.clone());
        let index = if broken_in.is_some() { UNLISTED } else { snapshot.metadata.index };
        Ok(Incoming { receiver: snapshots.receive_database(index)?, broken_in })
    }

    /// Appends a piece.
    pub fn write(&mut self, piece: &[u8]) -> Result<(), stanchion_snap::Error> {
        self.receiver.write(piece)
    }

    /// Makes the file durable. The stream does not announce its length, so call this only after its regular end.
    pub fn finish(self) -> Result<(), stanchion_snap::Error> {
        let written = self.receiver.written();
        self.receiver.finish(written)?;
        self.broken_in.map_or(Ok(()), |snapshots| snapshots.install_database(UNLISTED, "db.broken").map(drop))
    }
}

#[cfg(test)]
mod tests {
    use stanchion_disk::{OpenOptions, SimDisk};
    use stanchion_mvcc::{Put, Store, StoreOptions};

    use super::*;

    #[test]
    fn a_received_database_with_another_role_or_a_zeroed_page_contradicts_the_own_one() {
        const PAGE: usize = 4096;
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let create = |path: &Path| {
            let (store, _) = Store::open_with(disk.clone(), path, &StoreOptions::default().into()).unwrap();
            let mut txn = store.write();
            txn.put(Put::new(b"precious", &[1; PAGE / 2])).unwrap();
            drop(txn.end());
            store.commit().unwrap();
            store
        };
        let (own, received) = (create("db".as_ref()), Path::new("received"));
        drop(create(received));
        let compare = || contradicts(&own.read(), 2, &disk, received).unwrap();
        assert!(!compare());

        let mut editor = RecordEditor::open(disk.clone(), received, None).unwrap();
        schema::put_role(&mut editor, &schema::RoleRecord { name: "other".into(), permissions: Vec::new() });
        editor.commit().unwrap();
        assert!(compare());
        let mut editor = RecordEditor::open(disk.clone(), received, None).unwrap();
        schema::put_auth_revision(&mut editor, 2);
        editor.commit().unwrap();
        assert!(!compare(), "a later change explains the role");

        let at = disk.read(received).unwrap().windows(8).position(|it| it == b"precious").unwrap();
        disk.open(received, OpenOptions::write())
            .unwrap()
            .write_all_at(&[0; PAGE], (at - at % PAGE) as u64)
            .unwrap();
        assert!(compare());
    }
}

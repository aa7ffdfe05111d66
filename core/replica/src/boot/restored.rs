//! Members that begin with the data of a backup.
//!
//! The directory gets the form of a member that has applied the founding of its cluster and made a snapshot of that.

use std::sync::Arc;

use prost::Message as _;
use stanchion_api::etcdserverpb::Metadata;
use stanchion_disk::Disk;
use stanchion_mvcc::schema::{self, ReadRecords as _, Table, WriteRecords as _};
use stanchion_mvcc::{Applied, RecordEditor};
use stanchion_raft::{Snapshot, SnapshotMetadata};
use stanchion_snap::Snapshotter;
use stanchion_wal::{Options, Wal};

use super::founding::bootstrap;
use super::{BootError, Identity, Layout, NewCluster};
use crate::membership::{Cluster, Member, to_v2_json};
use crate::snapshot::{conf_state, save_file};

/// Makes a founder of `new_cluster` around the database at `layout.db`: replaces the members in it, and writes log and
/// snapshot. `revisions_to_skip` lets the store go on from so many revisions later, with everything before compacted.
///
/// # Errors
/// [`BootError`]. The files that were written until then stay: use a directory that gets its name when all is done.
pub fn restore_member(
    disk: Arc<dyn Disk>,
    layout: &Layout,
    new_cluster: &NewCluster,
    revisions_to_skip: Option<i64>,
    wal_options: Options,
) -> Result<Identity, BootError> {
    let identity = new_cluster.identity()?;
    let members = new_cluster.members();
    let applied = Applied { index: members.len() as u64, term: 1 };

    let mut editor = RecordEditor::open(disk.clone(), &layout.db, None)?;
    for table in [Table::Members, Table::MembersRemoved] {
        for (key, _) in editor.records(table)? {
            editor.delete_record(table, &key);
        }
    }
    for member in &members {
        schema::put_member(&mut editor, member);
    }
    if let Some(skipped) = revisions_to_skip {
        let main = editor.last_revision()?.saturating_add(skipped);
        editor.skip_to_revision(main)?;
    }
    editor.set_applied(applied);
    editor.commit()?;

    let metadata = Metadata { node_id: Some(identity.member_id), cluster_id: Some(identity.cluster_id) };
    let mut wal = Wal::create(disk.clone(), &layout.wal, &metadata.encode_to_vec(), wal_options)?;
    bootstrap(&mut wal, new_cluster)?;
    // Members say their names when they start.
    let nameless = members.into_iter().map(|member| Member { name: String::new(), ..member });
    let cluster = Cluster::new(nameless, []);
    let (conf_state, Applied { index, term }) = (conf_state(&cluster), applied);
    let snapshot = Snapshot {
        data: to_v2_json(&cluster, None).into(),
        metadata: SnapshotMetadata { conf_state, index, term },
    };
    wal.save_snapshot(&save_file(&Snapshotter::open(disk, &layout.snap)?.0, &snapshot)?)?;
    wal.close()?;
    Ok(identity)
}

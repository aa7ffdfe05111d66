//! Snapshots for raft, for other members and for etcd's snapshot files.
//!
//! The database file contains the state. A snapshot only names its position in the log and its members.
//! Streaming and files are handled elsewhere.

use stanchion_mvcc::{Error, ReadTxn, schema};
use stanchion_raft::{ConfState, Snapshot, SnapshotMetadata};

use crate::apply::stored_cluster;
use crate::membership::{Cluster, to_v2_json};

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

/// Converts the members to raft's configuration.
#[must_use]
pub fn conf_state(cluster: &Cluster) -> ConfState {
    let ids = |learners: bool| cluster.members().filter(move |m| m.is_learner == learners).map(|m| m.id);
    ConfState::new(&ids(false).collect::<Vec<_>>(), &ids(true).collect::<Vec<_>>())
}

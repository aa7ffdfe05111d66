//! Continuous backup of a cluster: an archive of its log, from which any state of the retained period can be restored.
//!
//! | module | topic |
//! |---|---|
//! | [`mod@format`] | contents of the objects: compression, checksums, encryption |
//! | [`name`], [`note`] | names of the objects |
//! | [`target`], [`objects`] | places that keep objects, and verified access to them |
//! | [`archive`] | contents of a listing: histories, restorable states, obsolete objects |
//! | [`lineage`] | a member's relation to its archive |
//! | [`recent`] | entries of a running member that wait for the archive |
//! | [`archiver`] | the leader's writes, checks and deletions |
//! | [`replay`], [`restore`], [`verify`] | restore of a state, and checks that read the archive |
//! | [`when`] | times on a command line |
//!
//! Time, disk and target are arguments. `server` runs the archiver on a thread of its own.

pub mod archive;
pub mod archiver;
pub mod format;
pub mod lineage;
mod live_file;
pub mod name;
pub mod note;
pub mod objects;
pub mod recent;
pub mod replay;
pub mod restore;
pub mod target;
pub mod verify;
pub mod when;

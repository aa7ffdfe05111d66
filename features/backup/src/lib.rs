//! Continuous backup of a cluster: an archive of its log, from which any state of the retained period can be restored.
//!
//! | module | topic |
//! |---|---|
//! | [`mod@format`] | contents of the objects: compression, checksums, encryption |
//! | [`name`] | names of the objects |
//! | [`archive`] | what a listing contains: restorable states, obsolete objects |
//! | [`target`] | places that keep objects |
//! | [`recent`] | entries of a running member that wait for the archive |
//! | [`archiver`] | what the leader writes next |
//! | [`replay`] | restore of a state |
//! | [`when`] | times on a command line |
//!
//! Time, disk and target are arguments. `server` runs the archiver on a thread of its own.

pub mod archive;
pub mod archiver;
pub mod format;
mod live_file;
mod logged;
pub mod name;
pub mod recent;
pub mod replay;
pub mod target;
pub mod when;

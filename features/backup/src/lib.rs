//! Continuous backup of a cluster: an archive of its log, from which any state of the retained period can be restored.
//!
//! | module | topic |
//! |---|---|
//! | [`mod@format`] | contents of the objects: compression, checksums, encryption |
//! | [`name`], [`note`] | names of the objects |
//! | [`target`], [`objects`] | places that keep objects, and verified access to them |
//! | [`archive`] | contents of a listing: histories, restorable states, obsolete objects |
//! | [`lineage`], [`evidence`] | a member's relation to its archive, and the proof of it |
//! | [`recent`] | entries of a running member that wait for the archive |
//! | [`archiver`] | the leader's writes, checks and deletions |
//! | [`service`] | the thread that runs the archiver for a member |
//! | [`replay`], [`restore`], [`verify`] | restore of a state, and checks that read the archive |
//! | [`when`] | times on a command line |
//!
//! Outside of `service`, time, disk and target are arguments. `DESIGN.md` describes the format.
//!
//! # Invariants
//!
//! - Only the leader writes states. A follower keeps the entries of the last minute, so that it can continue the archive as the
//!   next leader.
//! - `Recent::add` is the only call on the path of a write. It never waits: a full queue forgets entries. The archiver then
//!   reads them from the member's log, and begins with a new base if the log no longer has them.
//! - `Archiver::step` does a limited piece of work, so that segments do not wait for a base, a listing or a merge.
//! - `archive/` defines the restorable states from names alone. The tools, the standby and the leader's own checks all use
//!   it.
//! - `archiver/admission.rs` lets only a descendant of the newest history write. `archiver/upkeep.rs` checks the archive;
//!   the metric advances only while the newest state is restorable.
//! - Each object has later times than those before it, so later writes never change the state of an archived time.
//! - `target/` has directories and, with the feature `cloud`, buckets. `cloud/settings.rs` refuses a bucket without
//!   explicit keys or identity, because `object_store` would ask other hosts for them.
//! - A log without gaps is a history. A cluster that cannot continue the last history begins another one, so a restore
//!   never joins two logs.

pub mod archive;
pub mod archiver;
pub mod evidence;
pub mod format;
pub mod lineage;
mod live_file;
pub mod name;
pub mod note;
pub mod objects;
pub mod recent;
pub mod replay;
pub mod restore;
pub mod service;
pub mod target;
pub mod verify;
pub mod when;

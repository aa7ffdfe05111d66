//! Standby of a cluster: follows its archive, serves serializable reads, and becomes a cluster after the loss of the first one.
//!
//! | module | topic |
//! |---|---|
//! | [`arguments`] | the command line |
//! | [`record`] | file that describes the contents of the data directory |
//! | [`follower`] | the state that follows the archive |
//! | `course` | which history and which objects it takes next |
//! | [`promotion`] | conversion of the state into the first member of a new cluster |
//! | [`service`] | thread that runs the follower, and the member that serves its state |
//! | [`pages`] | HTTP requests for health and promotion |
//!
//! `follower` and `promotion` take time, disk and target as arguments. `server` has the command `stanchion standby`.
//!
//! # Invariants
//!
//! - `backup::replay` applies the entries, for a restore as for a standby. `node::runtime::ReadReplica` gives the state the
//!   form of a member.
//! - `Follower::step` does a limited piece of work. The file `standby` in the data directory describes the
//!   database. It changes before or after the database, so that a start after a crash at any change finds a valid pair.
//! - `course.rs` follows another history only if it descends from the standby's data.
//! - A promotion only records the decision. The process then replaces itself, and its start finishes the directory. An
//!   interrupted promotion therefore continues with the next start.

pub mod arguments;
mod course;
pub mod follower;
pub mod pages;
pub mod promotion;
pub mod record;
pub mod service;

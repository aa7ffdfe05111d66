//! etcd's v2 API on the v3 store of a [`Member`](stanchion_member::Member).
//!
//! The file `/a/b` of v2 is the key `/a/b` of v3. Directories and times of expiry are records with a reserved prefix
//! ([`RESERVED`]). The log contains only ordinary transactions and leases, so members of etcd can apply it.
//!
//! `write`, `expiry`, `changes` and `history` decide without I/O. `store`, `follow` and `keys` read from the member and
//! propose the results. The model for all answers is etcd 3.4.

mod access;
mod answers;
mod changes;
mod cluster;
mod error;
mod expiry;
mod figures;
mod follow;
mod history;
mod keys;
mod leases;
mod listing;
mod node;
mod order;
mod path;
mod patterns;
mod peers;
mod record;
mod request;
mod retention;
mod service;
#[cfg(test)]
mod simulation;
mod store;
mod unsent;
mod users;
mod write;

pub use error::{Code, Error};
pub use path::{Location, locate};
pub use record::RESERVED;
pub use request::Parameters;
pub use service::{Settings, V2};

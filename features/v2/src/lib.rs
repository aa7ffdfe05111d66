//! etcd's v2 API on the v3 store of a [`Member`](stanchion_member::Member).
//!
//! The file `/a/b` of v2 is the key `/a/b` of v3. Directories and times of expiry are records with a reserved prefix
//! ([`RESERVED`]). The log contains only ordinary transactions and leases, so members of etcd can apply it.
//!
//! The crate uses the traits `Member` and `front::HttpService`, and no other crate except `server` knows it. The model for
//! all answers is etcd 3.4.
//!
//! # Modules
//!
//! `write`, `expiry`, `changes` and `history` decide without I/O. `store`, `follow` and `keys` read from the member and
//! propose the results.
//!
//! | modules | topic |
//! |---|---|
//! | `request`, `path`, `error`, `node`, `listing` | parameters, paths and JSON |
//! | `write`, `expiry` | decisions from the nodes that were read at one revision, as transactions |
//! | `changes`, `history` | events of v2 from changes of the store; waiting requests |
//! | `record` | keys with the prefix `.etcd-v2/` |
//! | `leases`, `retention` | shared leases of files with a TTL; compaction of the history |
//! | `store`, `follow`, `keys`, `access`, `cluster`, `users`, `patterns` | reads, proposals and requests |
//!
//! # Invariants
//!
//! - The transaction of a write compares everything that its decision depends on. If a compare fails, the member reads and
//!   decides again.
//! - An error is returned only for the state after a read barrier. A successful write needs no barrier.
//! - Events follow from the changed keys and records, and the key `.etcd-v2/event` has their other details. All members
//!   therefore show the same events, also after a restart.
//! - `access` checks the user's permissions for the node, and the pass checks them for each written key. The transaction is
//!   then proposed as the server. The entry fails if users or roles have changed since.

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

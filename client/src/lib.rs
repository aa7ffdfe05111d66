#![doc = include_str!("../README.md")]
//!
//! # Design
//!
//! - `channel.rs` selects the server. All calls of a client share one connection, and move to another server when it fails.
//! - The table in `stanchion-api` says which calls may be repeated after an unknown outcome. Other writes are repeated only
//!   if no server received them.
//! - `keeper.rs` renews all leases with one task and one stream. `sync/` has locks and elections with the keys of etcd's Go
//!   packages.

mod cache;
mod channel;
mod client;
mod dial;
mod endpoint;
mod error;
pub mod grpc;
mod identity;
mod keeper;
mod keys;
mod kv;
mod lease;
mod mirror;
#[cfg(feature = "naming")]
pub mod naming;
mod options;
mod random;
mod reason;
#[cfg(feature = "srv")]
mod srv;
pub mod sync;
mod watch;
pub mod wrap;

pub use cache::Cache;
pub use client::Client;
pub use endpoint::Endpoint;
pub use error::{Code, Error};
pub use keys::prefix_end;
pub use kv::{Delete, Get, Kv, Operation, Outcome, Put, Txn, compare, op};
pub use lease::Lease;
pub use mirror::{Mirror, Update};
pub use options::Options;
pub use reason::Reason;
#[cfg(feature = "srv")]
pub use srv::{SrvRecord, discover, discover_records};
pub use watch::{Changes, Watch, WatchServer, Watcher};

/// The protobuf messages of the etcd API.
pub mod proto {
    pub use stanchion_api::authpb::{Permission, UserAddOptions, permission::Type as PermissionType};
    pub use stanchion_api::etcdserverpb::*;
    pub use stanchion_api::mvccpb::{Event, KeyValue, event::EventType};
    pub use stanchion_api::{v3electionpb, v3lockpb};
}

#[cfg(feature = "tls")]
pub use stanchion_tls::Settings as TlsSettings;

//! Membership of the cluster: ids, members, and the rules for changes.
//!
//! All types are plain values, which callers store and send. Only `auto` has files of its own.

pub mod auto;
mod cluster;
mod id;
pub mod initial;
mod member;
pub mod replacement;
mod v2;

pub use cluster::{Change, ChangeError, Cluster};
pub use id::{RequestIds, added_member_id, bootstrap_member_id, cluster_id};
pub use member::{ChangeContext, Member};
pub use stanchion_api::url::{Endpoint, parse_urls};
pub use v2::to_v2_json;

#[cfg(test)]
mod tests;

//! Users, roles and permissions on ranges of keys: etcd's access control as a state machine.
//!
//! [`AuthStore`] holds the state, changes it and checks requests against it. Every member of a cluster applies the same
//! changes in the same order and reaches the same state. Changes of users and roles take effect at their log entry.
//! `replica` checks writes when it applies them; `node` checks reads after their barrier (`access.rs`).
//!
//! Modules: `store` has the changes, `check` the permission checks, `ranges` the merged ranges of a user, `record` the
//! stored records, `tokens` the simple tokens, `go_order` the order of permissions with equal keys.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod check;
mod error;
mod go_order;
mod ranges;
mod record;
mod store;
mod tokens;

pub use check::AuthInfo;
pub use error::Error;
pub use record::{Permission, PermissionType, Role, User};
pub use store::{AuthStore, Change};
pub use tokens::SimpleTokens;

/// Name of the user that must exist before authentication can be enabled.
pub const ROOT_USER: &str = "root";
/// Name of the role that may do everything. It can be granted without being defined.
pub const ROOT_ROLE: &str = "root";

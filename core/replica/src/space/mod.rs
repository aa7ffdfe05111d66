//! Decisions about space: on the disk of a member, and within the quota of its database.

pub mod disk;
pub mod quota;

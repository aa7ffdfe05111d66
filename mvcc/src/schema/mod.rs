//! Typed access to the buckets of the file and their records.
//!
//! The module defines the names of all buckets, and all record keys and encodings except the rows in `key`.
//!
//! [`ReadRecords`] is implemented by snapshots and write transactions, [`WriteRecords`] only by write transactions. So
//! records always change together with the applied index.
//!
//! The records of members, cluster versions and the raft configuration need the feature `cluster`. It is a default
//! feature.

mod alarm;
mod auth;
#[cfg(feature = "cluster")]
mod conf_state;
mod lease;
#[cfg(feature = "cluster")]
mod members;
mod meta;

use bytes::Bytes;

pub use self::alarm::{AlarmRecord, alarms, delete_alarm, put_alarm};
pub use self::auth::{
    PermissionRecord, RoleRecord, UserRecord, auth_enabled, auth_revision, delete_role, delete_user,
    put_auth_enabled, put_auth_revision, put_role, put_user, role, roles, user, users,
};
#[cfg(feature = "cluster")]
pub use self::conf_state::{ConfStateRecord, conf_state, put_conf_state};
pub use self::lease::{LeaseRecord, delete_lease, leases, put_lease};
#[cfg(feature = "cluster")]
pub use self::members::{
    DowngradeRecord, MemberRecord, cluster_version, delete_member, downgrade, members, put_cluster_version,
    put_downgrade, put_member, put_removed_member, removed_members,
};
pub use self::meta::{
    Applied, applied, finished_compaction, put_storage_version, scheduled_compaction, storage_version,
};
pub(crate) use self::meta::{
    STORAGE_VERSION, check_storage_version, put_applied, put_finished_compaction, put_scheduled_compaction,
};
pub(crate) use self::meta::{is_outside_hash as meta_is_outside_hash, is_writable as meta_is_writable};
use crate::Result;

/// A bucket of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// Active alarms.
    Alarm,
    /// Whether authentication is enabled, and its revision.
    Auth,
    /// Roles by name.
    AuthRoles,
    /// Users by name.
    AuthUsers,
    /// Cluster version and downgrade.
    Cluster,
    /// Rows with the keys and values of users.
    Key,
    /// Leases by ID.
    Lease,
    /// Members by ID.
    Members,
    /// IDs of removed members.
    MembersRemoved,
    /// Applied index, compaction progress and versions.
    Meta,
}

impl Table {
    /// All buckets, in the order of their names.
    pub const ALL: [Self; 10] = [
        Self::Alarm,
        Self::Auth,
        Self::AuthRoles,
        Self::AuthUsers,
        Self::Cluster,
        Self::Key,
        Self::Lease,
        Self::Members,
        Self::MembersRemoved,
        Self::Meta,
    ];

    /// Name of the bucket in the file.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::AuthRoles => "authRoles",
            Self::AuthUsers => "authUsers",
            Self::Cluster => "cluster",
            Self::Key => "key",
            Self::Lease => "lease",
            Self::Members => "members",
            Self::MembersRemoved => "members_removed",
            Self::Meta => "meta",
        }
    }
}

/// Receives records that are written directly in a commit: bucket, key and value.
pub(crate) type RecordSink<'a> = dyn FnMut(Table, &[u8], &[u8]) + 'a;

/// Reads records of all buckets except [`Table::Key`].
pub trait ReadRecords {
    /// Returns the record with the given key.
    ///
    /// # Errors
    /// The file cannot be read.
    fn record(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>>;

    /// Returns all records of a bucket, in the order of their keys.
    ///
    /// # Errors
    /// The file cannot be read.
    fn records(&self, table: Table) -> Result<Vec<(Bytes, Bytes)>>;
}

/// Changes records of all buckets except [`Table::Key`].
pub trait WriteRecords: ReadRecords {
    /// Stores a record.
    ///
    /// # Panics
    /// For a record that would make a commit or the next start fail. The transaction is then unchanged. These are:
    ///
    /// - any record of [`Table::Key`]
    /// - the applied entry, the compactions and an unsupported storage version in [`Table::Meta`]
    /// - a key with 0 or more than 32,768 bytes, or a value with more than 2^31 − 2 bytes
    fn put_record(&mut self, table: Table, key: &[u8], value: Bytes);

    /// Removes a record, if it exists.
    ///
    /// # Panics
    /// For [`Table::Key`], and for the applied entry and the compactions in [`Table::Meta`].
    fn delete_record(&mut self, table: Table, key: &[u8]);

    /// Implements [`put_storage_version`].
    #[doc(hidden)]
    fn set_storage_version(&mut self, version: Option<&str>) {
        match version {
            Some(text) => self.put_record(Table::Meta, STORAGE_VERSION, Bytes::from(text.to_owned())),
            None => self.delete_record(Table::Meta, STORAGE_VERSION),
        }
    }
}

//! Stored records of users and roles.

use std::fmt;

use bytes::Bytes;

/// A user.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct User {
    /// Name, unique among users.
    pub name: String,
    /// Password hash; empty for a user without password. An empty hash matches no password.
    pub password: Bytes,
    /// Names of the user's roles, sorted.
    pub roles: Vec<String>,
    /// Whether the user cannot log in with a password. `None` in records of etcd 3.3 and older, which means false.
    pub no_password: Option<bool>,
}

impl User {
    /// Whether the user holds the role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.role_position(role).is_ok()
    }

    /// Where the role stands, or where it would.
    pub(crate) fn role_position(&self, role: &str) -> Result<usize, usize> {
        self.roles.binary_search_by(|held| held.as_str().cmp(role))
    }
}

impl fmt::Debug for User {
    /// Leaves the password hash out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("name", &self.name)
            .field("roles", &self.roles)
            .field("no_password", &self.no_password)
            .finish_non_exhaustive()
    }
}

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// Name, unique among roles.
    pub name: String,
    /// Granted permissions, sorted by key.
    pub permissions: Vec<Permission>,
}

/// Access to a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// Allowed access.
    pub kind: PermissionType,
    /// First key of the range.
    pub key: Bytes,
    /// End of the range, exclusive. Empty: `key` alone; one zero byte: all keys from `key` on.
    pub range_end: Bytes,
}

/// Access that a permission allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermissionType {
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Both.
    ReadWrite,
    /// A number that etcd does not define. It is stored and allows nothing.
    Unknown(i32),
}

impl From<i32> for PermissionType {
    fn from(number: i32) -> Self {
        match number {
            0 => Self::Read,
            1 => Self::Write,
            2 => Self::ReadWrite,
            other => Self::Unknown(other),
        }
    }
}

impl From<PermissionType> for i32 {
    fn from(kind: PermissionType) -> Self {
        match kind {
            PermissionType::Read => 0,
            PermissionType::Write => 1,
            PermissionType::ReadWrite => 2,
            PermissionType::Unknown(other) => other,
        }
    }
}

//! Compares the access control of two databases at different entries of the log.

use stanchion_mvcc::Result;
use stanchion_mvcc::schema::{self, ReadRecords, RoleRecord, UserRecord};

/// The access control in a database, without the values that a [digest](crate::member::Digest) leaves out.
#[derive(Debug, Default)]
pub(crate) struct StoredAccess {
    revision: u64,
    is_enabled: bool,
    users: Vec<UserRecord>,
    roles: Vec<RoleRecord>,
}

impl StoredAccess {
    pub(crate) fn read(records: &impl ReadRecords) -> Result<StoredAccess> {
        let (mut users, mut roles) = (schema::users(records)?, schema::roles(records)?);
        for user in &mut users {
            user.password.clear();
            user.no_password.get_or_insert(false);
        }
        for role in &mut roles {
            role.permissions.sort_by_key(|it| (it.key.clone(), it.range_end.clone(), it.kind));
        }
        let (revision, is_enabled) = (schema::auth_revision(records)?, schema::auth_enabled(records)?);
        Ok(StoredAccess { revision, is_enabled, users, roles })
    }

    /// Whether further entries can explain the state `later`. Each change raises the revision, except `AuthEnable`.
    pub(crate) fn may_become(&self, later: &StoredAccess) -> bool {
        let is_same = (&self.users, &self.roles) == (&later.users, &later.roles);
        later.revision > self.revision || is_same && (later.is_enabled || !self.is_enabled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_revision_explains_the_end_of_access_control() {
        let state = |revision, is_enabled| StoredAccess { revision, is_enabled, ..StoredAccess::default() };
        assert!(state(5, false).may_become(&state(5, true)));
        assert_eq!(
            [0, 5, 6].map(|later| state(5, true).may_become(&state(later, false))),
            [false, false, true]
        );
    }
}

//! The state of access control, and its changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::ranges::{self, Ranges};
use crate::{Error, Permission, PermissionType, ROOT_ROLE, ROOT_USER, Role, User, go_order};

/// Users, roles and whether they are enforced.
///
/// The auth revision counts changes. It starts at 1; each change of a user or role and each disabling adds one.
/// Enabling and changes without effect do not.
#[derive(Clone, Debug)]
pub struct AuthStore {
    enabled: bool,
    revision: u64,
    accounts: BTreeMap<String, Arc<Account>>,
    roles: BTreeMap<String, Arc<Role>>,
}

/// A user with the union of the permissions of all roles.
#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) user: Arc<User>,
    pub(crate) read: Ranges,
    pub(crate) write: Ranges,
}

/// A record to be stored or removed after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Store whether authentication is enabled.
    Enabled(bool),
    /// Store the auth revision.
    Revision(u64),
    /// Store a user.
    PutUser(Arc<User>),
    /// Remove a user.
    DeleteUser(String),
    /// Store a role.
    PutRole(Arc<Role>),
    /// Remove a role.
    DeleteRole(String),
}

impl Default for AuthStore {
    /// No users, no roles, authentication off.
    fn default() -> Self {
        AuthStore { enabled: false, revision: 1, accounts: BTreeMap::new(), roles: BTreeMap::new() }
    }
}

impl AuthStore {
    /// Builds the state from stored records.
    pub fn recover(
        enabled: bool,
        revision: u64,
        users: impl IntoIterator<Item = User>,
        roles: impl IntoIterator<Item = Role>,
    ) -> AuthStore {
        let roles = roles.into_iter().map(|role| (role.name.clone(), Arc::new(role))).collect();
        let mut store = AuthStore { enabled, revision, accounts: BTreeMap::new(), roles };
        for user in users {
            store.set_user(user);
        }
        store
    }

    /// Whether permissions are enforced.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A user.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        self.accounts.get(name).map(|account| &account.user)
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.accounts.values().map(|account| &account.user)
    }

    /// A role.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Arc<Role>> {
        self.roles.get(name)
    }

    /// All roles, by name.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.roles.values()
    }

    pub(crate) fn account(&self, name: &str) -> Option<&Account> {
        self.accounts.get(name).map(Arc::as_ref)
    }

    /// Enforces permissions from now on.
    ///
    /// # Errors
    /// [`Error::RootUserNotExist`], [`Error::RootRoleNotExist`].
    pub fn enable(&mut self) -> Result<Vec<Change>, Error> {
        if self.enabled {
            return Ok(Vec::new());
        }
        let root = self.user(ROOT_USER).ok_or(Error::RootUserNotExist)?;
        if !root.has_role(ROOT_ROLE) {
            return Err(Error::RootRoleNotExist);
        }
        self.enabled = true;
        Ok(vec![Change::Enabled(true)])
    }

    /// Stops enforcing permissions. Users and roles stay.
    pub fn disable(&mut self) -> Vec<Change> {
        if !self.enabled {
            return Vec::new();
        }
        self.enabled = false;
        vec![Change::Enabled(false), self.next_revision()]
    }

    /// Checks that a user may be given a token after the password was verified.
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`]; [`Error::AuthFailed`] for a missing user and for one without password.
    pub fn authenticate(&self, name: &str) -> Result<(), Error> {
        if !self.enabled {
            return Err(Error::AuthNotEnabled);
        }
        match self.user(name) {
            Some(user) if user.no_password != Some(true) => Ok(()),
            _ => Err(Error::AuthFailed),
        }
    }

    /// Adds a user with a password hash. With `no_password` the hash should be empty.
    ///
    /// # Errors
    /// [`Error::UserEmpty`], [`Error::UserAlreadyExist`].
    pub fn add_user(&mut self, name: &str, password: Bytes, no_password: bool) -> Result<Vec<Change>, Error> {
        if name.is_empty() {
            return Err(Error::UserEmpty);
        }
        if self.accounts.contains_key(name) {
            return Err(Error::UserAlreadyExist);
        }
        let user =
            User { name: name.to_owned(), password, roles: Vec::new(), no_password: Some(no_password) };
        Ok(vec![self.set_user(user), self.next_revision()])
    }

    /// Deletes a user.
    ///
    /// # Errors
    /// [`Error::InvalidAuthMgmt`] for `root` while authentication is on, [`Error::UserNotFound`].
    pub fn delete_user(&mut self, name: &str) -> Result<Vec<Change>, Error> {
        if self.enabled && name == ROOT_USER {
            return Err(Error::InvalidAuthMgmt);
        }
        self.accounts.remove(name).ok_or(Error::UserNotFound)?;
        Ok(vec![Change::DeleteUser(name.to_owned()), self.next_revision()])
    }

    /// Replaces a user's password hash. A user without password stays without.
    ///
    /// # Errors
    /// [`Error::UserNotFound`].
    pub fn change_password(&mut self, name: &str, password: Bytes) -> Result<Vec<Change>, Error> {
        let mut user = self.copy_of_user(name)?;
        user.password = if user.no_password == Some(true) { Bytes::new() } else { password };
        Ok(vec![self.set_user(user), self.next_revision()])
    }

    /// Grants a role to a user. A role that is held already changes nothing.
    ///
    /// # Errors
    /// [`Error::UserNotFound`], [`Error::RoleNotFound`].
    pub fn grant_role(&mut self, name: &str, role: &str) -> Result<Vec<Change>, Error> {
        let mut user = self.copy_of_user(name)?;
        if role != ROOT_ROLE && !self.roles.contains_key(role) {
            return Err(Error::RoleNotFound);
        }
        let Err(place) = user.role_position(role) else {
            return Ok(Vec::new());
        };
        user.roles.insert(place, role.to_owned());
        Ok(vec![self.set_user(user), self.next_revision()])
    }

    /// Takes a role from a user.
    ///
    /// # Errors
    /// [`Error::InvalidAuthMgmt`] for the role `root` of the user `root` while authentication is on,
    /// [`Error::UserNotFound`], [`Error::RoleNotGranted`].
    pub fn revoke_role(&mut self, name: &str, role: &str) -> Result<Vec<Change>, Error> {
        if self.enabled && name == ROOT_USER && role == ROOT_ROLE {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut user = self.copy_of_user(name)?;
        let place = user.role_position(role).map_err(|_| Error::RoleNotGranted)?;
        user.roles.remove(place);
        Ok(vec![self.set_user(user), self.next_revision()])
    }

    /// Adds a role without permissions.
    ///
    /// # Errors
    /// [`Error::RoleEmpty`], [`Error::RoleAlreadyExist`].
    pub fn add_role(&mut self, name: &str) -> Result<Vec<Change>, Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.roles.contains_key(name) {
            return Err(Error::RoleAlreadyExist);
        }
        let role = Role { name: name.to_owned(), permissions: Vec::new() };
        Ok(vec![self.set_role(role), self.next_revision()])
    }

    /// Deletes a role and takes it from all users.
    ///
    /// # Errors
    /// [`Error::InvalidAuthMgmt`] for `root` while authentication is on, [`Error::RoleNotFound`].
    pub fn delete_role(&mut self, name: &str) -> Result<Vec<Change>, Error> {
        if self.enabled && name == ROOT_ROLE {
            return Err(Error::InvalidAuthMgmt);
        }
        self.roles.remove(name).ok_or(Error::RoleNotFound)?;
        let mut changes = vec![Change::DeleteRole(name.to_owned())];
        for mut user in self.holders_of(name) {
            user.roles.retain(|role| role != name);
            changes.push(self.set_user(user));
        }
        changes.push(self.next_revision());
        Ok(changes)
    }

    /// Grants a permission to a role. If the role's first permission on the same key has the same end, its type is
    /// replaced. Otherwise the permission is added, even if a later one is on the same range: etcd does so, and members
    /// of a mixed cluster must agree.
    ///
    /// # Errors
    /// [`Error::InvalidAuthMgmt`] for an empty key or a range without keys, [`Error::RoleNotFound`].
    pub fn grant_permission(&mut self, name: &str, permission: Permission) -> Result<Vec<Change>, Error> {
        if !ranges::is_valid(&permission.key, &permission.range_end) {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut role = self.copy_of_role(name)?;
        let place = role.permissions.partition_point(|held| held.key < permission.key);
        match role.permissions.get_mut(place) {
            Some(held) if held.key == permission.key && held.range_end == permission.range_end => {
                held.kind = permission.kind;
            }
            _ => go_order::insert(&mut role.permissions, permission),
        }
        Ok(self.change_role(role))
    }

    /// Takes all permissions on exactly this range from a role.
    ///
    /// # Errors
    /// [`Error::RoleNotFound`], [`Error::PermissionNotGranted`].
    pub fn revoke_permission(
        &mut self,
        name: &str,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<Vec<Change>, Error> {
        let mut role = self.copy_of_role(name)?;
        let held = role.permissions.len();
        role.permissions.retain(|permission| permission.key != key || permission.range_end != range_end);
        if role.permissions.len() == held {
            return Err(Error::PermissionNotGranted);
        }
        Ok(self.change_role(role))
    }

    fn copy_of_user(&self, name: &str) -> Result<User, Error> {
        Ok(User::clone(self.user(name).ok_or(Error::UserNotFound)?))
    }

    fn copy_of_role(&self, name: &str) -> Result<Role, Error> {
        Ok(Role::clone(self.role(name).ok_or(Error::RoleNotFound)?))
    }

    fn holders_of(&self, role: &str) -> Vec<User> {
        self.users().filter(|user| user.has_role(role)).map(|user| User::clone(user)).collect()
    }

    /// Stores a role with changed permissions, and merges the permissions of its users again.
    fn change_role(&mut self, role: Role) -> Vec<Change> {
        let holders = self.holders_of(&role.name);
        let change = self.set_role(role);
        for user in holders {
            self.set_user(user);
        }
        vec![change, self.next_revision()]
    }

    fn set_role(&mut self, role: Role) -> Change {
        let role = Arc::new(role);
        self.roles.insert(role.name.clone(), role.clone());
        Change::PutRole(role)
    }

    fn set_user(&mut self, user: User) -> Change {
        let user = Arc::new(user);
        let permissions = |kind: PermissionType| {
            let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
            roles.flat_map(|role| &role.permissions).filter(move |permission| {
                permission.kind == kind || permission.kind == PermissionType::ReadWrite
            })
        };
        let account = Account {
            read: Ranges::merge(permissions(PermissionType::Read)),
            write: Ranges::merge(permissions(PermissionType::Write)),
            user: user.clone(),
        };
        self.accounts.insert(user.name.clone(), Arc::new(account));
        Change::PutUser(user)
    }

    fn next_revision(&mut self) -> Change {
        // A stored revision may be anything.
        self.revision = self.revision.saturating_add(1);
        Change::Revision(self.revision)
    }
}

//! Checks of requests. None of them allocates.

use crate::ranges::Ranges;
use crate::store::Account;
use crate::{AuthStore, Error, ROOT_ROLE};

/// The identity of a request. The default value is a request without credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuthInfo<'a> {
    /// Name of the user; it need not exist.
    pub username: &'a str,
    /// Auth revision at which the user was identified; 0 without credentials.
    pub revision: u64,
}

impl AuthStore {
    /// Checks that the user may read all keys of a range. `range_end` has the form of a range request.
    ///
    /// # Errors
    /// [`Error::UserEmpty`] without credentials, [`Error::AuthOldRevision`] if users or roles have changed since,
    /// [`Error::PermissionDenied`].
    pub fn check_read(&self, info: AuthInfo<'_>, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        self.check_keys(info, key, range_end, |account| &account.read)
    }

    /// Checks that the user may write all keys of a range. `range_end` has the form of a range request.
    ///
    /// # Errors
    /// As [`check_read`](Self::check_read).
    pub fn check_write(&self, info: AuthInfo<'_>, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        self.check_keys(info, key, range_end, |account| &account.write)
    }

    fn check_keys(
        &self,
        info: AuthInfo<'_>,
        key: &[u8],
        range_end: &[u8],
        ranges: impl FnOnce(&Account) -> &Ranges,
    ) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        if info.revision == 0 {
            return Err(Error::UserEmpty);
        }
        if info.revision < self.revision() {
            return Err(Error::AuthOldRevision);
        }
        match self.account(info.username) {
            Some(account) if account.user.has_role(ROOT_ROLE) || ranges(account).cover(key, range_end) => {
                Ok(())
            }
            _ => Err(Error::PermissionDenied),
        }
    }

    /// Checks that the user holds the role `root`. The revision in `info` does not matter.
    ///
    /// # Errors
    /// [`Error::UserEmpty`] without credentials, [`Error::UserNotFound`], [`Error::PermissionDenied`].
    pub fn check_admin(&self, info: AuthInfo<'_>) -> Result<(), Error> {
        if !self.is_enabled() {
            return Ok(());
        }
        if info.username.is_empty() {
            return Err(Error::UserEmpty);
        }
        match self.account(info.username) {
            None => Err(Error::UserNotFound),
            Some(account) if account.user.has_role(ROOT_ROLE) => Ok(()),
            Some(_) => Err(Error::PermissionDenied),
        }
    }
}

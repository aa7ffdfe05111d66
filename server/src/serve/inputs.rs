//! The state that outlasts a restart within the process: the files that the configuration names, and the logins.
//!
//! A member restarts within its process for a repair or a new id. No operator has ordered that start, so it must neither fail for a
//! file that is being replaced, nor put a changed key in force.

use std::cell::Cell;
use std::sync::Arc;

use anyhow::Result;
use stanchion_startup::root_user::RootPassword;
use stanchion_startup::settings::{limits_file, token_provider};
use stanchion_startup::tls::Tls;
use stanchion_tokens::TokenProvider;

use crate::config::Config;
use crate::features::Archive;
use crate::front::LimitsFile;
use crate::runtime::{Logins, SharedLogins};

pub(super) struct Inputs {
    pub(super) token_provider: Arc<TokenProvider>,
    pub(super) logins: SharedLogins,
    pub(super) root_password: Option<RootPassword>,
    /// The cluster has got this password. An operator may have turned access control off since.
    pub(super) has_set_password: Cell<bool>,
    pub(super) limits_file: Option<LimitsFile>,
    pub(super) archive: Option<Archive>,
    pub(super) tls: Tls,
}

impl Inputs {
    pub(super) fn read(config: &Config) -> Result<Inputs> {
        let password_file = config.root_password_file.as_ref();
        Ok(Inputs {
            token_provider: token_provider(config)?,
            logins: Logins::shared(config.auth_token_ttl),
            root_password: password_file
                .map(|file| RootPassword::read(file, config.bcrypt_cost))
                .transpose()?,
            has_set_password: Cell::new(false),
            limits_file: limits_file(config)?,
            archive: Archive::open(config)?,
            tls: Tls::load(config)?,
        })
    }
}

//! The start of a member around `stanchion util recover`: the advice to run it, its lock, and the files that it sets aside.

use std::fs::{File, TryLockError};
use std::path::Path;

use anyhow::{Result, bail};
use stanchion_config::Config;
use stanchion_text::shell_word;

use crate::auto_join::layout;

/// The name that the remedy of earlier releases has given to a damaged `member/`.
const DAMAGED: &str = "member.damaged";

/// A shared lock of the data directory. `util recover` takes the exclusive one, so that no start meets its unfinished steps.
#[derive(Debug)]
pub struct DirectoryLock {
    _directory: Option<File>,
}

impl DirectoryLock {
    /// Takes the lock, unless the directory is missing or its file system has no locks.
    ///
    /// # Errors
    /// Another process has the exclusive lock.
    pub fn take(config: &Config) -> Result<DirectoryLock> {
        let directory = File::open(&config.data_dir).ok();
        if let Some(Err(TryLockError::WouldBlock)) = directory.as_ref().map(File::try_lock_shared) {
            bail!(
                "{} is locked: another process uses this data directory, such as `util recover`; start the member after its end",
                config.data_dir.display()
            );
        }
        Ok(DirectoryLock { _directory: directory })
    }
}

/// Says why a member without a log must not found a cluster. Clients would take its empty store for a deletion of their data.
pub(crate) fn former_files(config: &Config) -> Option<String> {
    let layout = layout(config);
    let places = [layout.former, layout.wal.join("former"), config.data_dir.join(DAMAGED)];
    let former = places.into_iter().find(|dir| dir.exists())?;
    Some(format!(
        "{} has the former files of this member, so it founds no cluster. If its cluster has a quorum, {}. Otherwise run `{}`. \
         For a new cluster, use empty directories",
        former.display(),
        replacement(config),
        command(config)
    ))
}

/// The remedy for a log that has lost entries.
pub(crate) fn remedy_for_log(config: &Config) -> String {
    format!(
        "{}. If the others have a quorum, run that command with `--set-aside all`, then {}",
        remedy_without_quorum(config),
        replacement(config)
    )
}

/// The same, if no other member can add it again.
pub(crate) fn remedy_without_quorum(config: &Config) -> String {
    format!(
        "Without a quorum of other members, stop this one, and run `{}`, which continues from the rest of the log and from {}",
        command(config),
        layout(config).db.display()
    )
}

fn replacement(config: &Config) -> String {
    let urls: Vec<String> = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    format!(
        "run `stanchion ctl member replace {0} --name={0} --peer-urls={1}` with the --endpoints of another member, and start \
         this one as that command says",
        config.name,
        urls.join(",")
    )
}

fn command(config: &Config) -> String {
    let flag = |name: &str, path: &Path| format!(" --{name} {}", shell_word(&path.to_string_lossy()));
    let log = config.dedicated_wal_dir.then(|| flag("wal-dir", &config.wal_dir));
    format!("stanchion util recover{}{}", flag("data-dir", &config.data_dir), log.unwrap_or_default())
}

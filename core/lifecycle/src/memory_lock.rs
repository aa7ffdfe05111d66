//! `--memory-mlock`: keeps the memory of the whole process in RAM.

use anyhow::Result;

/// Locks each page of the process from its first use on, including those of the database.
///
/// # Errors
/// The process may lock only a limited amount. All address space counts towards it, so a later allocation would fail.
#[cfg(target_os = "linux")]
pub fn lock_memory() -> Result<()> {
    use anyhow::Context as _;
    use rustix::mm::{MlockAllFlags, mlockall};
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    // With a limit of 0, the lock succeeds only with the capability to exceed all limits.
    let maximum = getrlimit(Resource::Memlock).maximum;
    setrlimit(Resource::Memlock, Rlimit { current: maximum.map(|_| 0), maximum })
        .and_then(|()| mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT))
        .context(
            "--memory-mlock needs an unlimited amount of locked memory: set LimitMEMLOCK=infinity in the systemd unit, \
             give the container the capability IPC_LOCK, or remove the flag",
        )
}

/// Fails, because other systems cannot lock pages on their first use.
///
/// # Errors
/// Always.
#[cfg(not(target_os = "linux"))]
pub fn lock_memory() -> Result<()> {
    anyhow::bail!("--memory-mlock is available only on Linux; remove the flag")
}

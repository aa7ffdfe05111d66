//! `recover`: makes a stopped member start again if its peers cannot repair it.
//!
//! The command first writes the new database into a draft, so that its plan has the exact losses. Only `--yes` changes the
//! member's files.
//!
//! | module | job |
//! |---|---|
//! | `log`, `database` | read the files |
//! | `archive` | writes a database from the archive |
//! | `mend` | takes damaged values from another copy |
//! | `plan` | chooses the way that loses least |
//! | `step` | changes the files |
//! | `rebuild` | the command that always takes the archive |

mod archive;
mod database;
mod log;
mod mend;
mod plan;
pub(super) mod rebuild;
mod step;
#[cfg(test)]
mod tests;

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use stanchion_disk::{LockKind, OpenOptions};
use stanchion_replica::boot::Layout;
use stanchion_wal::SegmentName;

use self::plan::Plan;
use self::step::Step;
use super::Context;
use super::draft::Draft;
use crate::archive_flags::Place;
use crate::failure::{Failure, error};
use crate::output::go_text;

/// Pause between two attempts to lock the data directory.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Default, Args)]
pub(super) struct Recover {
    /// The data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: PathBuf,
    /// The directory of the log, if it is not in the data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
    /// The archive: the value of the server's flag --backup-to.
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// File with the keys of an encrypted archive.
    #[arg(long, requires = "from", value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    key_file: Option<PathBuf>,
    /// File with the credentials for a bucket, in lines NAME=value. Default: the environment.
    #[arg(long, requires = "from", value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    credentials_file: Option<PathBuf>,
    /// A snapshot, or the database of another member, that may have the right values of damaged keys.
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    values_from: Option<PathBuf>,
    /// Give up the `database` or `all` files, because the other members have a quorum and the right data.
    #[arg(long, value_name = "PART", hide_possible_values = true, conflicts_with_all = ["from", "values_from"])]
    set_aside: Option<Part>,
    /// Carry out the plan.
    #[arg(long)]
    yes: bool,
}

/// The files that a member gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    Database,
    All,
}

impl Recover {
    fn layout(&self) -> Layout {
        Layout::new(&self.data_dir, self.wal_dir.as_deref())
    }

    fn archive(&self) -> Option<Place> {
        let (key_file, credentials_file) = (self.key_file.clone(), self.credentials_file.clone());
        Some(Place { from: self.from.clone()?, key_file, credentials_file })
    }
}

pub(super) fn run(context: &mut Context, recover: &Recover) -> Result<(), Failure> {
    let layout = recover.layout();
    let _lock = lock(context, &layout, context.lock_timeout)?;
    if recover.yes {
        check_owner(&layout)?;
    }
    let plan = recover_files(context, recover, |context, plan| context.out.print(plan))?;
    if !plan.steps.is_empty() {
        context.out.line(match recover.yes {
            true => "The plan is carried out.",
            false => "Nothing has changed. To carry out this plan, add --yes.",
        });
    }
    Ok(())
}

/// Makes the plan, shows it, and carries it out with `--yes`.
fn recover_files(
    context: &mut Context,
    recover: &Recover,
    show: impl FnOnce(&mut Context, &Plan),
) -> Result<Plan, Failure> {
    let layout = recover.layout();
    let draft = Draft::begin(&context.disk, &layout.data_dir.join("recover"))?;
    let drafted = Layout::new(&draft.path("data"), None);
    if recover.yes {
        layout.move_outer_files(&*context.disk).map_err(error)?;
    }
    let plan = Plan::make(context, recover, &drafted)?;
    show(context, &plan);
    if recover.yes {
        Step::run_all(&plan.steps, &context.disk, &layout, &drafted)?;
    }
    Ok(plan)
}

/// Locks the data directory against starts of the member. Waits up to `limit` for a member that its service manager
/// has just started.
fn lock(context: &Context, layout: &Layout, limit: Option<Duration>) -> Result<File, Failure> {
    let dir = &layout.data_dir;
    let directory = File::open(dir).map_err(|cause| {
        error(format_args!("open {}: {}; check --data-dir", dir.display(), go_text(&cause)))
    })?;
    let began = Instant::now();
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) || is_log_open(context, &layout.wal) {
        if limit.is_some_and(|limit| began.elapsed() >= limit) {
            return Err(error(format_args!("another process uses {}: stop the member first", dir.display())));
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    Ok(directory)
}

/// Whether a process writes the log. etcd, earlier releases and a member that has created its directory lock only their files.
fn is_log_open(context: &Context, wal: &Path) -> bool {
    let last =
        context.disk.list(wal).unwrap_or_default().into_iter().rfind(|it| SegmentName::parse(it).is_some());
    let file = last.and_then(|name| context.disk.open(&wal.join(name), OpenOptions::write()).ok());
    file.is_some_and(|file| matches!(file.try_lock(LockKind::OfdExclusive), Ok(false)))
}

/// Refuses a user if the member could not open that user's new files.
fn check_owner(layout: &Layout) -> Result<(), Failure> {
    match std::fs::metadata(&layout.member).map(|member| member.uid()) {
        Ok(owner) if owner != rustix::process::geteuid().as_raw() => Err(error(format_args!(
            "{} belongs to the user {owner}, who could not open the new files: run the command as that user",
            layout.member.display()
        ))),
        _ => Ok(()),
    }
}

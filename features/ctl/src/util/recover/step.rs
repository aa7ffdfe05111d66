//! The changes of a member's files. Each one is durable at its end, and keeps the former files under a name with `former`.
//!
//! After a power cut, the member starts with checked data or refuses to start, and the next plan has the remaining steps.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use stanchion_disk::{Disk, OpenOptions};
use stanchion_raft::Snapshot;
use stanchion_replica::boot::{Layout, NewCluster, move_log, record_snapshot, restore_member};
use stanchion_replica::membership::auto::set_aside;
use stanchion_replica::repair::{Event, Journal, Part, Remedy};
use stanchion_replica::small_file;
use stanchion_replica::snapshot::save_file;
use stanchion_snap::{DIR_MODE, Snapshotter};
use stanchion_wal::{Options, Position, Prepare, Salvaged, SegmentName, Wal, newest_snapshot};

use crate::failure::{Failure, error};
use crate::util::backup::now_ms;
use crate::util::draft::Draft;
use crate::util::restore::copy_database;

/// Number of revisions that a new cluster skips, so that its clients notice it. `util restore` skips as many.
const SKIPPED_REVISIONS: i64 = 1_000_000_000;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// One step of a plan.
#[derive(Debug)]
pub(super) enum Step {
    /// Drops the records of the log from this position on.
    CutLog(Position),
    /// Replaces the log by its entries after the snapshot.
    DropCovered(Salvaged, Snapshot),
    /// Lets the log continue from a database that is ahead of it.
    RecordSnapshot(Snapshot),
    /// Forgets the recorded end of the log.
    AcceptShorterLog,
    /// Replaces the database by the draft. The text names its source.
    InstallDatabase(String),
    SetDatabaseAside,
    SetMemberAside,
    /// Creates a member from the draft. The directory has no other one.
    Found(NewCluster),
    /// Ends the pending repairs in the journal, and records the remedy if the database has changed.
    CloseFindings(Option<Remedy>),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::CutLog(Position { segment, offset }) => {
                write!(
                    f,
                    "drop the damaged end of the log, from offset {offset} of {segment}, and keep it in former.N/"
                )
            }
            Step::DropCovered(..) => {
                f.write_str("drop the entries that the database has, and keep the log in former.N/")
            }
            Step::RecordSnapshot(snapshot) => {
                write!(f, "continue the log from entry {} of the database", snapshot.metadata.index)
            }
            Step::AcceptShorterLog => f.write_str("accept the shorter log"),
            Step::InstallDatabase(source) => {
                write!(f, "write the database {source}, and keep the present one as db.former.N")
            }
            Step::SetDatabaseAside => f.write_str("rename the database to db.former.N"),
            Step::SetMemberAside => f.write_str("move the member's files to member.former"),
            Step::Found(cluster) => {
                write!(f, "found a new cluster with the only member {:?} and this data", cluster.name)
            }
            Step::CloseFindings(_) => f.write_str("record the recovery in the journal"),
        }
    }
}

/// The name of a complete new database before it replaces the present one.
pub(super) fn waiting_database(layout: &Layout) -> PathBuf {
    layout.db.with_extension("recovered")
}

impl Step {
    /// Runs steps in their order. `draft` has the new database.
    pub(super) fn run_all(
        steps: &[Step],
        disk: &Arc<dyn Disk>,
        layout: &Layout,
        draft: &Layout,
    ) -> std::result::Result<(), Failure> {
        steps.iter().try_for_each(|step| {
            step.run(disk, layout, draft).map_err(|cause| {
                error(format_args!(
                    "cannot {step}: {cause}; no file is lost, so correct that and run the command again"
                ))
            })
        })
    }

    fn run(&self, disk: &Arc<dyn Disk>, layout: &Layout, draft: &Layout) -> Result {
        match self {
            Step::CutLog(end) => cut_log(&**disk, &layout.wal, *end)?,
            Step::DropCovered(salvaged, snapshot) => {
                let mark = save_file(&Snapshotter::open(disk.clone(), &layout.snap)?.0, snapshot)?;
                // Each salvage removes the segments that the previous one has kept.
                keep_broken_segments(&**disk, &layout.wal)?;
                salvaged.write(disk, &layout.wal, &mark, true)?;
                keep_broken_segments(&**disk, &layout.wal)?;
            }
            Step::RecordSnapshot(snapshot) => {
                let newest = newest_snapshot(disk, &layout.wal)?;
                let (mut wal, _) =
                    Wal::open_at(disk.clone(), &layout.wal, newest.id(), log_options())?.finish()?;
                record_snapshot(&mut wal, &Snapshotter::open(disk.clone(), &layout.snap)?.0, snapshot)?;
                wal.close()?;
            }
            Step::AcceptShorterLog => {
                keep(&**disk, &layout.log_end, &layout.log_end.with_extension("former"))?
            }
            Step::InstallDatabase(_) => {
                let waiting = waiting_database(layout);
                disk.create_dir_all(&layout.snap, DIR_MODE)?;
                move_database(disk, &draft.db, &waiting)?;
                Step::SetDatabaseAside.run(disk, layout, draft)?;
                move_database(disk, &waiting, &layout.db)?;
            }
            Step::SetDatabaseAside => keep(&**disk, &layout.db, &layout.db.with_extension("former"))?,
            Step::SetMemberAside => {
                // `set_aside` replaces both directories.
                for former in [layout.former.clone(), layout.wal.join("former")] {
                    keep(&**disk, &former, &former)?;
                }
                set_aside(&**disk, layout)?;
                // `set_aside` leaves the journal, but its findings concern the files that the operator has given up.
                if disk.exists(&layout.former)? {
                    keep(&**disk, &layout.repairs, &layout.former.join("repairs"))?;
                }
                if disk.list(&layout.member).is_ok_and(|names| names.is_empty())
                    && !disk.is_link_or_mount(&layout.member)?
                {
                    disk.remove_dir_all(&layout.member)?;
                }
            }
            Step::Found(cluster) => found(disk, layout, draft, cluster)?,
            Step::CloseFindings(remedy) => {
                let mut journal = Journal::open(disk.clone(), layout);
                journal.renew(now_ms() / 1000)?;
                if remedy.is_some() {
                    journal.record(Event::new(
                        now_ms() / 1000,
                        Part::Database,
                        "an operator has recovered it",
                    ))?;
                }
                while let Some(part) = journal.pending().map(|event| event.part) {
                    journal.close(
                        part,
                        remedy.filter(|_| part == Part::Database).unwrap_or(Remedy::Rewritten),
                    )?;
                }
            }
        }
        Ok(())
    }
}

fn log_options() -> Options {
    Options::default().prepare(Prepare::OnDemand)
}

/// The first unused one of the paths `name.1`, `name.2` and so on.
fn unused(disk: &dyn Disk, name: &Path) -> io::Result<PathBuf> {
    let mut number = 1;
    while disk.exists(&name.with_added_extension(number.to_string()))? {
        number += 1;
    }
    Ok(name.with_added_extension(number.to_string()))
}

/// Renames a file or directory, if it exists, to `name` with an unused number.
fn keep(disk: &dyn Disk, path: &Path, name: &Path) -> io::Result<()> {
    if disk.exists(path)? { rename(disk, path, &unused(disk, name)?) } else { Ok(()) }
}

fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    disk.rename(from, to)?;
    [to, from].into_iter().filter_map(Path::parent).try_for_each(|dir| disk.sync_dir(dir))
}

/// Creates a directory for former segments.
fn former_log(disk: &dyn Disk, wal: &Path) -> io::Result<PathBuf> {
    let dir = unused(disk, &wal.join("former"))?;
    disk.create_dir_all(&dir, DIR_MODE).map(|()| dir)
}

/// The newest segment goes first, so that an interrupted call leaves the beginning of the log.
fn cut_log(disk: &dyn Disk, wal: &Path, Position { segment, offset }: Position) -> io::Result<()> {
    let (former, names) = (former_log(disk, wal)?, disk.list(wal)?);
    for name in names.iter().rev().filter(|name| SegmentName::parse(name).is_some_and(|it| it > segment)) {
        rename(disk, &wal.join(name), &former.join(name))?;
    }
    let name = segment.to_string();
    small_file::write(disk, &former.join(&name), &disk.read(&wal.join(&name))?)?;
    let file = disk.open(&wal.join(name), OpenOptions::write())?;
    file.set_len(offset)?;
    file.sync_all()
}

fn keep_broken_segments(disk: &dyn Disk, wal: &Path) -> io::Result<()> {
    let mut names = disk.list(wal)?;
    names.retain(|name| name.ends_with(".broken"));
    if names.is_empty() {
        return Ok(());
    }
    let former = former_log(disk, wal)?;
    names.iter().try_for_each(|name| rename(disk, &wal.join(name), &former.join(name)))
}

/// Gives a complete database its name durably. `member/` may be on another file system than the draft.
fn move_database(disk: &Arc<dyn Disk>, from: &Path, to: &Path) -> Result {
    disk.open(from, OpenOptions::write())?.sync_all()?;
    match rename(&**disk, from, to) {
        Err(cause) if cause.kind() == io::ErrorKind::CrossesDevices => {
            let draft = Draft::begin(disk, to).map_err(|failure| failure.to_string())?;
            copy_database(disk, from, &draft.path("db")).map_err(|failure| failure.to_string())?;
            move_database(disk, &draft.path("db"), to)
        }
        renamed => Ok(renamed?),
    }
}

/// The log comes last. A member refuses to start with a database and no log.
fn found(disk: &Arc<dyn Disk>, layout: &Layout, draft: &Layout, cluster: &NewCluster) -> Result {
    let log = Draft::begin(disk, &layout.wal.join("recover")).map_err(|failure| failure.to_string())?;
    let draft = Layout { wal: log.path("wal"), ..draft.clone() };
    // The disk has both databases now. The member reserves the space for its log at its start.
    let options = log_options().segment_size(1 << 16);
    restore_member(disk.clone(), &draft, cluster, Some(SKIPPED_REVISIONS), options)?;
    disk.create_dir_all(&layout.snap, DIR_MODE)?;
    move_database(disk, &draft.db, &layout.db)?;
    for name in disk.list(&draft.snap)?.iter().filter(|name| name.ends_with(".snap")) {
        small_file::write(&**disk, &layout.snap.join(name), &disk.read(&draft.snap.join(name))?)?;
    }
    Ok(move_log(&**disk, &draft.wal, &layout.wal)?)
}

//! `rebuild`: replaces the database of a stopped member by the newest state of its archive.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use stanchion_replica::boot::Layout;
use stanchion_replica::repair::Remedy;
use stanchion_snap::DIR_MODE;

use super::archive::{applied, write_newest};
use super::database::add_checksums;
use super::log::Log;
use super::step::Step;
use super::{check_owner, lock};
use crate::archive_flags::Place;
use crate::failure::{Failure, error};
use crate::util::draft::Draft;
use crate::util::{Context, log};

#[derive(Debug, Args)]
pub(in crate::util) struct Rebuild {
    /// The data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: PathBuf,
    /// The directory of the log, if it is not in the data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
    #[command(flatten)]
    place: Place,
}

pub(in crate::util) fn run(
    context: &Context,
    Rebuild { data_dir, wal_dir, place }: &Rebuild,
) -> Result<(), Failure> {
    let (disk, layout) = (&context.disk, Layout::new(data_dir, wal_dir.as_deref()));
    let _lock = lock(context, &layout, Some(Duration::ZERO))?;
    check_owner(&layout)?;
    layout.move_outer_files(&**disk).map_err(error)?;
    let member = Log::read(disk, &layout).map_err(error)?;
    if member.fault.is_some() {
        return Err(error(format_args!(
            "the log {} is missing or damaged: check --wal-dir, or run `stanchion util recover` with the same arguments",
            layout.wal.display()
        )));
    }
    let draft = Draft::begin(disk, &layout.snap.join("rebuild"))?;
    let drafted = Layout::new(&draft.path("data"), None);
    disk.create_dir_all(&drafted.snap, DIR_MODE).map_err(error)?;
    let at = write_newest(context, place, (&layout, &member), &drafted.db)?;
    if !member.has_entries_after(applied(at)) {
        return Err(error(format_args!(
            "{}: the log does not continue its entry {} of term {}; rebuild another member, or run `stanchion util recover` with the \
             same arguments",
            place.from, at.index, at.term
        )));
    }
    // Only a database with checksums repairs other members.
    add_checksums(disk, &drafted.db).map_err(error)?;
    let install = Step::InstallDatabase("from the archive".to_owned());
    Step::run_all(&[install, Step::CloseFindings(Some(Remedy::Restored))], disk, &layout, &drafted)?;
    log::info(
        "rebuilt the database; the next start applies the rest of the log",
        &[("revision", at.revision.into()), ("later-entries", (member.last_index() - at.index).into())],
    );
    Ok(())
}

//! `rebuild`: replaces the damaged database of a stopped member by the newest state of its archive.

use std::path::PathBuf;

use clap::Args;
use stanchion_backup::archive::{Archive, Point};
use stanchion_backup::objects::Objects;
use stanchion_backup::restore::restore_state;
use stanchion_mvcc::Applied;
use stanchion_replica::boot::Layout;
use stanchion_replica::repair::{self, Now};

use super::backup::now_ms;
use super::{Context, log};
use crate::archive_flags::Place;
use crate::failure::{Failure, error};

#[derive(Debug, Args)]
pub(super) struct Rebuild {
    /// The data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: PathBuf,
    /// The directory of the log, if it is not in the data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
    #[command(flatten)]
    place: Place,
}

pub(super) fn run(context: &Context, Rebuild { data_dir, wal_dir, place }: &Rebuild) -> Result<(), Failure> {
    let member = repair::Rebuild::open(context.disk.clone(), Layout::new(data_dir, wal_dir.as_deref()));
    let member = member.map_err(|cause| {
        error(format_args!(
            "{cause}; a rebuild needs a stopped member with a sound log. Without one, use `util restore`"
        ))
    })?;
    let (target, keys) = place.open()?;
    let (from, objects) = (&place.from, Objects::new(target, keys));
    let refused = |cause: &dyn std::fmt::Display| error(format_args!("{from}: {cause}"));
    let mut archive = Archive::read(&objects).map_err(error)?;
    let cluster_id = member.identity().cluster_id;
    let is_usable = |history: &_| archive.plan_in(Some(*history), Point::Newest).is_ok();
    let history =
        archive.histories().filter(|history| history.cluster_id == cluster_id).filter(is_usable).max();
    let history =
        history.ok_or_else(|| refused(&format_args!("it has no state of the cluster {cluster_id:x}")))?;
    let selected = (Some(history), Point::Newest);
    let restored = restore_state(&objects, &mut archive, selected, &context.disk, &member.path(), |_| {});
    let at = restored.map_err(|cause| refused(&cause))?.at;
    // Both databases had room, so the damaged one is kept.
    let now = Now { seconds: now_ms() / 1000, free: u64::MAX };
    let entries =
        member.install(Applied { index: at.index, term: at.term }, now).map_err(|cause| refused(&cause))?;
    log::info(
        "rebuilt the database; the next start applies the rest of the log",
        &[("revision", at.revision.into()), ("later-entries", entries.into())],
    );
    Ok(())
}

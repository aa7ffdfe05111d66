//! `freelist abandon` and `freelist rebuild`: drop or recreate the stored list of free pages.

use std::path::Path;

use clap::Subcommand;
use stanchion_bolt::{Db, Error, Options};

use super::{Files, database_error};
use crate::failure::Failure;
use crate::util::bbolt::open_raw;
use crate::util::{Context, error, only};

/// Value of a meta page's freelist field if no freelist is stored.
const NO_FREELIST: u64 = u64::MAX;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Drops the stored list. Programs then search for the free pages when they open the file.
    #[command(after_help = "Example:\n  etcdutl bbolt surgery freelist abandon --output repaired.db db")]
    Abandon(Files),
    /// Searches for the free pages and stores their list.
    #[command(after_help = "Example:\n  etcdutl bbolt surgery freelist rebuild --output repaired.db db")]
    Rebuild(Files),
}

pub(super) fn run(context: &mut Context, command: &Command) -> Result<(), Failure> {
    match command {
        Command::Abandon(files) => abandon(context, files),
        Command::Rebuild(files) => rebuild(context, files),
    }
}

fn abandon(context: &mut Context, files: &Files) -> Result<(), Failure> {
    files.repair(context, |file| {
        for number in 0..2 {
            let mut meta = file.meta(number)?;
            // Keep a damaged meta page invalid.
            let was_valid = meta.fault().is_none();
            meta.freelist = NO_FREELIST;
            file.write_meta(number, &if was_valid { meta.sealed() } else { meta })?;
        }
        Ok(())
    })?;
    context.out.line(
        "The freelist was abandoned in both meta pages.\nIt may cause some delay on next startup because bbolt needs to \
         scan the whole db to reconstruct the free list.",
    );
    Ok(())
}

fn rebuild(context: &mut Context, files: &Files) -> Result<(), Failure> {
    let source = Path::new(only(&files.file)?);
    let meta = open_raw(context, source)?.newest_meta().map_err(|cause| database_error(source, &cause))?.1;
    if meta.freelist != NO_FREELIST {
        return Err(error(
            "the file already has freelist, please consider to abandon the freelist to forcibly rebuild it",
        ));
    }
    files.make(context, |copy| {
        let options = Options { sync_freelist: true, ..Options::default() };
        // Every commit stores the freelist.
        Db::open(context.disk.clone(), copy, options)?.update::<_, Error>(|_| Ok(()))
    })?;
    context.out.line("The freelist was successfully rebuilt.");
    Ok(())
}

//! `compact`: copies a database without its free pages. The copy is renamed to its final name when it is
//! complete.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;
use stanchion_bolt::{Options, RawFile};

use super::{at_least, begin, database_error};
use crate::failure::Failure;
use crate::progress::Ticker;
use crate::util::draft::Draft;
use crate::util::file::stat;
use crate::util::{Context, error};

#[derive(Debug, Args)]
pub(crate) struct Compact {
    /// The database file.
    file: Vec<OsString>,
    /// File to create.
    #[arg(short, long, required = true, value_name = "FILE")]
    output: OsString,
    /// Bytes to copy per transaction; 0 copies everything in one.
    #[arg(long, default_value_t = 65536, value_name = "BYTES", value_parser = stanchion_observe::size::parse)]
    tx_max_size: u64,
    /// Do not sync the copy to disk. A power failure may destroy it.
    #[arg(long)]
    no_sync: bool,
}

pub(super) fn run(context: &mut Context, compact: &Compact) -> Result<(), Failure> {
    let file = compact.file.first().ok_or_else(|| at_least(1, &compact.file))?;
    let (source, target) = (Path::new(file), Path::new(&compact.output));
    let tx = begin(context, source)?;
    let before = stat(&*context.disk, source)?;
    refuse_existing(context, target)?;

    let draft = Draft::begin(&context.disk, target)?;
    let copy = draft.path("db");
    let (disk, growing) = (context.disk.clone(), copy.clone());
    let copied = move || disk.metadata(&growing).map_or(0, |metadata| metadata.len);
    let progress = Ticker::show("compacting", tx.size(), copied);
    // One sync at the end is sufficient, because the copy gets its final name only after that.
    let options = Options { no_sync: true, mode: before.mode, ..Options::default() };
    let copied = tx.compact_filled_to(context.disk.clone(), &copy, options, compact.tx_max_size, 1.0);
    drop(copied.map_err(|cause| database_error(source, &cause))?);
    let finish = |file: RawFile| {
        file.cut_to_use()?;
        if compact.no_sync { Ok(()) } else { file.sync() }
    };
    let finished = RawFile::open(&*context.disk, &copy, true).and_then(finish);
    finished.map_err(|cause| database_error(target, &cause))?;
    drop(progress);
    let after = stat(&*context.disk, &copy)?.len;
    draft.publish("db", target)?;
    let gain = before.len as f64 / after as f64;
    context.out.line(format_args!("{} -> {after} bytes (gain={gain:.2}x)", before.len));
    Ok(())
}

/// Rejects an existing target, except for an empty file: scripts create one to reserve a name.
pub(super) fn refuse_existing(context: &Context, target: &Path) -> Result<(), Failure> {
    match context.disk.metadata(target) {
        Ok(found) if found.is_dir || found.len > 0 => {
            Err(error(format_args!("output file \"{}\" already exists", target.display())))
        }
        _ => Ok(()),
    }
}

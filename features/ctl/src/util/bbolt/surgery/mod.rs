//! `surgery`: repairs a copy of a damaged database file. The copy is renamed to its final name after the
//! repair.

mod freelist;
mod meta;
mod page;

use std::ffi::OsString;
use std::path::Path;

use clap::{Args, Subcommand};
use stanchion_bolt::RawFile;
use stanchion_disk::OpenOptions;

use super::compact::refuse_existing;
use super::{check_exists, database_error};
use crate::failure::Failure;
use crate::output::go_text;
use crate::progress::Ticker;
use crate::util::draft::Draft;
use crate::util::file::stat;
use crate::util::{Context, error, only};

const BLOCK_BYTES: u64 = 1 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Removes all elements of a branch or leaf page.
    #[command(after_help = "Example:\n  etcdutl bbolt surgery clear-page --pageId 7 --output repaired.db db")]
    ClearPage(page::Clear),
    /// Removes a range of elements from a branch or leaf page.
    #[command(
        after_help = "Example:\n  etcdutl bbolt surgery clear-page-elements --pageId 7 --from-index 3 \
                            --to-index 5 --output repaired.db db"
    )]
    ClearPageElements(page::ClearElements),
    /// Overwrites a page with a copy of another one.
    #[command(
        after_help = "Example:\n  etcdutl bbolt surgery copy-page --from-page 7 --to-page 9 --output repaired.db db"
    )]
    CopyPage(page::Copy),
    /// Drops or rebuilds the list of free pages.
    #[command(subcommand, arg_required_else_help = true)]
    Freelist(freelist::Command),
    /// Checks or changes the meta pages.
    #[command(subcommand, arg_required_else_help = true)]
    Meta(meta::Command),
    /// Reverts the last transaction.
    #[command(after_help = "Example:\n  etcdutl bbolt surgery revert-meta-page --output repaired.db db")]
    RevertMetaPage(Files),
}

/// Input and output files of a repair.
#[derive(Debug, Args)]
pub(crate) struct Files {
    /// The database file. It stays unchanged.
    file: Vec<OsString>,
    /// File to create.
    #[arg(long, required = true, value_name = "FILE")]
    output: OsString,
}

pub(super) fn run(context: &mut Context, command: &Command) -> Result<(), Failure> {
    match command {
        Command::ClearPage(clear) => page::clear(context, clear),
        Command::ClearPageElements(clear) => page::clear_elements(context, clear),
        Command::CopyPage(copy) => page::copy(context, copy),
        Command::Freelist(command) => freelist::run(context, command),
        Command::Meta(command) => meta::run(context, command),
        Command::RevertMetaPage(files) => revert(context, files),
    }
}

fn revert(context: &mut Context, files: &Files) -> Result<(), Failure> {
    files.repair(context, |file| {
        let (newest, _) = file.newest_meta()?;
        let older = file.page(1 - newest)?;
        file.write_page(&older.with_id(newest))
    })?;
    context.out.line("The meta page is reverted.");
    Ok(())
}

impl Files {
    /// Copies the file, repairs the copy and renames it to its final name. Returns the result of `repair`.
    fn repair<T>(
        &self,
        context: &Context,
        repair: impl FnOnce(&RawFile) -> Result<T, stanchion_bolt::Error>,
    ) -> Result<T, Failure> {
        self.make(context, |copy| {
            let file = RawFile::open(&*context.disk, copy, true)?;
            let done = repair(&file)?;
            file.sync()?;
            Ok(done)
        })
    }

    /// Works like [`Self::repair`], but passes the path of the copy. `repair` must sync the copy to disk.
    fn make<T>(
        &self,
        context: &Context,
        repair: impl FnOnce(&Path) -> Result<T, stanchion_bolt::Error>,
    ) -> Result<T, Failure> {
        let (source, target) = (Path::new(only(&self.file)?), Path::new(&self.output));
        check_exists(context, source)?;
        refuse_existing(context, target)?;
        let draft = Draft::begin(&context.disk, target)?;
        let copy = draft.path("db");
        copy_file(context, source, &copy)?;
        let done = repair(&copy).map_err(|cause| database_error(source, &cause))?;
        draft.publish("db", target)?;
        Ok(done)
    }
}

fn copy_file(context: &Context, from: &Path, to: &Path) -> Result<(), Failure> {
    let len = stat(&*context.disk, from)?.len;
    let _progress = Ticker::show("copying", 0, || 0);
    let copy = || {
        let source = context.disk.open(from, OpenOptions::read())?;
        let target = context.disk.open(to, OpenOptions::create_new().mode(0o600))?;
        let mut block = Vec::new();
        for at in (0..len).step_by(BLOCK_BYTES as usize) {
            block.resize(BLOCK_BYTES.min(len - at) as usize, 0);
            source.read_exact_at(&mut block, at)?;
            target.write_all_at(&block, at)?;
        }
        target.sync_all()
    };
    copy()
        .map_err(|cause: std::io::Error| error(format_args!("copy {}: {}", from.display(), go_text(&cause))))
}

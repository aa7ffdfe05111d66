//! `bbolt`: inspects any bbolt database file, with the commands of the `bbolt` program.

mod buckets;
mod check;
mod compact;
mod dump;
mod get;
mod inspect;
mod page;
mod pages;
mod stats;
mod surgery;
mod value;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use clap::{Args, Subcommand};
use stanchion_bolt::{Bucket, Db, RawFile, ReadTx};

use super::file::{database_error, open_for_reading};
use super::{Context, error, only};
use crate::failure::Failure;
use crate::numbers;
use crate::output::go_text;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists the buckets.
    #[command(after_help = "Example:\n  etcdutl bbolt buckets db")]
    Buckets(File),
    /// Checks all pages, or the subtree of one page.
    #[command(after_help = "Example:\n  etcdutl bbolt check db")]
    Check {
        #[command(flatten)]
        file: File,
        /// Check only the subtree of this page.
        #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "PAGE")]
        from_page: u64,
    },
    /// Copies a database without its free pages.
    #[command(after_help = "Example:\n  etcdutl bbolt compact -o small.db db")]
    Compact(compact::Compact),
    /// Prints pages in hexadecimal.
    #[command(after_help = "Example:\n  etcdutl bbolt dump db 3")]
    Dump(Pages),
    /// Prints the value of a key.
    #[command(after_help = "Example:\n  etcdutl bbolt get db meta storageVersion")]
    Get(get::Get),
    /// Prints the page size.
    #[command(after_help = "Example:\n  etcdutl bbolt info db")]
    Info(File),
    /// Prints the bucket tree with key counts as JSON.
    #[command(after_help = "Example:\n  etcdutl bbolt inspect db")]
    Inspect(File),
    /// Lists the keys of a bucket.
    #[command(after_help = "Example:\n  etcdutl bbolt keys db members")]
    Keys(buckets::Keys),
    /// Prints the contents of pages.
    #[command(after_help = "Example:\n  etcdutl bbolt page db 3")]
    Page(page::Page),
    /// Prints one element of a leaf page.
    #[command(after_help = "Example:\n  etcdutl bbolt page-item db 3 0")]
    PageItem(page::Item),
    /// Lists all pages with their types.
    #[command(after_help = "Example:\n  etcdutl bbolt pages db")]
    Pages(File),
    /// Counts pages, keys and bytes.
    #[command(after_help = "Example:\n  etcdutl bbolt stats db")]
    Stats(stats::Stats),
    /// Repairs a copy of a damaged file.
    #[command(subcommand, arg_required_else_help = true)]
    Surgery(surgery::Command),
}

#[derive(Debug, Args)]
pub(crate) struct File {
    /// The database file.
    file: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct Pages {
    /// The database file, followed by page numbers.
    file_and_pages: Vec<OsString>,
}

pub(super) fn run(context: &mut Context, command: &Command) -> Result<(), Failure> {
    match command {
        Command::Buckets(file) => buckets::list(context, file.path()?),
        Command::Check { file, from_page } => check::run(context, file.path()?, *from_page),
        Command::Compact(compact) => compact::run(context, compact),
        Command::Dump(pages) => dump::run(context, &pages.file_and_pages),
        Command::Get(get) => get::run(context, get),
        Command::Info(file) => info(context, file.path()?),
        Command::Inspect(file) => inspect::run(context, file.path()?),
        Command::Keys(keys) => buckets::keys(context, keys),
        Command::Page(page) => page::run(context, page),
        Command::PageItem(item) => page::item(context, item),
        Command::Pages(file) => pages::run(context, file.path()?),
        Command::Stats(stats) => stats::run(context, stats),
        Command::Surgery(command) => surgery::run(context, command),
    }
}

impl File {
    fn path(&self) -> Result<&Path, Failure> {
        only(&self.file).map(Path::new)
    }
}

fn info(context: &mut Context, path: &Path) -> Result<(), Failure> {
    let db = open(context, path)?;
    context.out.line(format_args!("Page Size: {}", db.stats().page_size));
    Ok(())
}

/// Rejects a missing file with bbolt's error text.
fn check_exists(context: &Context, path: &Path) -> Result<(), Failure> {
    match context.disk.metadata(path) {
        Ok(_) => Ok(()),
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {
            Err(error(format_args!("source database file \"{}\" doesn't exist", path.display())))
        }
        Err(cause) => Err(error(format_args!(
            "failed to open source database file \"{}\": {}",
            path.display(),
            go_text(&cause)
        ))),
    }
}

fn open(context: &Context, path: &Path) -> Result<Db, Failure> {
    check_exists(context, path)?;
    open_for_reading(context, path)
}

/// Opens the database and begins a read transaction. `path` is also used in error messages.
fn begin(context: &Context, path: &Path) -> Result<ReadTx, Failure> {
    open(context, path)?.begin_read().map_err(|cause| database_error(path, &cause))
}

/// Opens a file for reading single pages.
fn open_raw(context: &Context, path: &Path) -> Result<RawFile, Failure> {
    check_exists(context, path)?;
    RawFile::open(&*context.disk, path, false).map_err(|cause| database_error(path, &cause))
}

/// Returns the bucket at a path of nested bucket names.
fn find_bucket<'a>(tx: &'a ReadTx, path: &Path, names: &[OsString]) -> Result<Bucket<'a>, Failure> {
    let mut bucket = tx.root();
    for name in names {
        bucket = match bucket.bucket(name.as_bytes()) {
            Ok(Some(found)) => found,
            Ok(None) | Err(stanchion_bolt::Error::IncompatibleValue { .. }) => {
                return Err(error("bucket not found"));
            }
            Err(cause) => return Err(database_error(path, &cause)),
        };
    }
    Ok(bucket)
}

/// Splits the arguments into the file and the page numbers after it.
fn file_and_numbers(args: &[OsString]) -> Result<(&Path, Vec<u64>), Failure> {
    let (file, rest) = args.split_first().ok_or_else(|| at_least(1, args))?;
    let numbers = rest.iter().filter(|text| !text.is_empty()).map(|text| number(text));
    Ok((Path::new(file), numbers.collect::<Result<_, _>>()?))
}

fn number(text: &OsStr) -> Result<u64, Failure> {
    numbers::unsigned(&text.to_string_lossy(), 10).map_err(error)
}

/// Returns cobra's error text for too few arguments.
fn at_least(wanted: usize, args: &[OsString]) -> Failure {
    error(format_args!("requires at least {wanted} arg(s), only received {}", args.len()))
}

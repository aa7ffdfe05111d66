//! Command-line tools for the files of a stopped member, compatible with `etcdutl`.
//!
//! This module parses the command line. Each command has its own file.

mod backup;
mod bbolt;
mod completion;
mod defrag;
mod diff;
mod draft;
mod file;
mod hashkv;
mod import_v2;
mod log;
mod migrate;
mod output;
mod recover;
mod restore;
mod status;
mod wal;

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use stanchion_disk::{Disk, RealDisk};
use stanchion_member::ETCD_VERSION;
use stanchion_observe::duration;

use crate::args::{self, Parsed};
use crate::failure::{Failure, error, exit_code};
use crate::help;
use crate::output::Format;
use crate::tools::Tools;
pub use import_v2::{has_v2_keys, v2_index};
use output::Output;
pub use wal::request_text;

/// Works on the files of a stopped member, and on snapshots.
#[derive(Debug, Parser)]
#[command(arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Args)]
struct Global {
    /// Output format: simple, json, fields or table.
    #[arg(short, long, global = true, default_value = "simple", value_name = "FORMAT")]
    write_out: String,
    /// Time limit for the lock of a file that another process uses; 0 waits forever.
    #[arg(long, global = true, default_value = "10s", value_name = "DURATION", value_parser = lock_timeout)]
    timeout: LockTimeout,
}

/// Time limit for a file lock; `None` waits forever.
#[derive(Clone, Copy, Debug)]
struct LockTimeout(Option<Duration>);

fn lock_timeout(text: &str) -> Result<LockTimeout, String> {
    let nanos = u64::try_from(duration::parse(text)?).map_err(|_| "must not be negative".to_owned())?;
    Ok(LockTimeout((nanos > 0).then_some(Duration::from_nanos(nanos))))
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Shows, verifies and prunes a continuous backup.
    #[command(subcommand, arg_required_else_help = true)]
    Backup(backup::Command),
    /// Inspects and repairs any bbolt database file.
    #[command(subcommand, arg_required_else_help = true)]
    Bbolt(bbolt::Command),
    /// Prints a completion script for a shell.
    #[command(after_help = "Example:\n  source <(etcdutl completion bash)")]
    Completion {
        /// Shell: bash, zsh, fish or powershell.
        shell: Vec<String>,
    },
    /// Returns the free space in a stopped member's database to the file system.
    #[command(after_help = "Example:\n  etcdutl defrag --data-dir default.etcd")]
    Defrag {
        /// The data directory.
        #[arg(long, required = true, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
        data_dir: OsString,
    },
    /// Prints the hash of all keys and their history. The file stays unchanged.
    #[command(after_help = "Example:\n  etcdutl hashkv default.etcd/member/snap/db")]
    Hashkv {
        /// A database or snapshot file.
        file: Vec<OsString>,
        /// Newest revision to include; 0 for all.
        #[arg(long, default_value_t = 0, value_name = "REVISION")]
        rev: i64,
    },
    /// Writes the keys of etcd's v2 API from a data directory to a running cluster.
    ///
    /// The cluster gets files, directories, hidden nodes and remaining TTLs. Existing nodes stay unchanged, so the
    /// command continues after an interruption.
    #[command(
        name = "import-v2",
        after_help = "Example:\n  etcdutl import-v2 old.etcd --endpoints http://10.0.0.1:2379"
    )]
    ImportV2(import_v2::ImportV2),
    /// Changes the storage version of a stopped member for another etcd release.
    #[command(after_help = "Example:\n  etcdutl migrate --data-dir default.etcd --target-version 3.6")]
    Migrate(migrate::Migrate),
    /// Replaces the damaged database of a stopped member from its continuous backup, without a lost write.
    #[command(after_help = "Example:\n  etcdutl rebuild --data-dir default.etcd --from /mnt/backup")]
    Rebuild(recover::rebuild::Rebuild),
    /// Makes a stopped member start again if its peers cannot repair it.
    ///
    /// The command examines the files, chooses the way that loses least, and prints that plan with its losses. It acts only
    /// with --yes, and keeps the former files. After an interruption, run it again.
    #[command(after_help = "Example:\n  etcdutl recover --data-dir default.etcd --from /mnt/backup")]
    Recover(recover::Recover),
    /// Creates the data directory of a new member from any state of a continuous backup.
    #[command(after_help = "Example:\n  etcdutl restore --from /mnt/backup --at 2026-12-22T08:00:00Z")]
    Restore(restore::archived::Restore),
    /// Checks snapshots and restores members from them.
    #[command(subcommand, arg_required_else_help = true)]
    Snapshot(Snapshot),
    /// Prints the versions of this program and of the API.
    #[command(after_help = "Example:\n  etcdutl version")]
    Version,
    /// Reads the write-ahead log of a member.
    #[command(subcommand, arg_required_else_help = true)]
    Wal(wal::Command),
}

#[derive(Debug, Subcommand)]
enum Snapshot {
    /// Lists the keys, users, roles and leases in which two snapshots differ. The exit code is 1 if there are some.
    #[command(after_help = "Example:\n  etcdutl snapshot diff a.db b.db")]
    Diff {
        /// A snapshot, or the database of a stopped member.
        first: OsString,
        /// Another one.
        second: OsString,
    },
    /// Creates the data directory of a new member from a snapshot.
    #[command(after_help = "Example:\n  etcdutl snapshot restore backup.db --data-dir restored")]
    Restore(restore::Restore),
    /// Checks a snapshot and prints its hash, revision, key count, size and storage version.
    #[command(after_help = "Example:\n  etcdutl snapshot status backup.db -w table")]
    Status {
        /// The snapshot file.
        file: Vec<OsString>,
    },
}

/// Returns the command for completion scripts.
pub(crate) fn completed(program: &'static str) -> clap::Command {
    help::shown::<Cli>(program)
}

/// Settings and output shared by all commands.
struct Context {
    program: &'static str,
    disk: Arc<dyn Disk>,
    /// Time limit for a file lock; `None` waits forever.
    lock_timeout: Option<Duration>,
    write_out: String,
    out: Output,
}

impl Context {
    /// Returns the format of `--write-out`, for commands with several formats.
    fn format(&self) -> Result<Format, Failure> {
        let unknown = || Failure::new(exit_code::NOT_SUPPORTED, "unsupported output format");
        Format::parse(&self.write_out).ok_or_else(unknown)
    }
}

/// Runs one command. `program` is the name used in messages, and `args` are the arguments after it.
pub(crate) fn run(program: &'static str, args: &[OsString], tools: Tools) -> Result<(), Failure> {
    let mut out = Output::new();
    let cli = match args::parse::<Cli>(program, args, Some(tools))? {
        Parsed::Run(cli) => cli,
        Parsed::Help(text) => {
            out.print(text.replace("\n  etcdutl ", &format!("\n  {program} ")));
            return out.finish();
        }
    };
    let Global { write_out, timeout: LockTimeout(lock_timeout) } = cli.global;
    let mut context = Context { program, disk: Arc::new(RealDisk), lock_timeout, write_out, out };
    let done = match &cli.command {
        Command::Backup(command) => backup::run(&mut context, command),
        Command::Bbolt(command) => bbolt::run(&mut context, command),
        Command::Completion { shell } => completion::run(&mut context, shell, tools),
        Command::Defrag { data_dir } => defrag::run(&context, data_dir),
        Command::Hashkv { file, rev } => hashkv::run(&mut context, file, *rev),
        Command::ImportV2(import) => import_v2::run(&mut context, import),
        Command::Migrate(migrate) => migrate::run(&context, migrate),
        Command::Rebuild(rebuild) => recover::rebuild::run(&context, rebuild),
        Command::Recover(recover) => recover::run(&mut context, recover),
        Command::Restore(restore) => restore::archived::run(&context, restore),
        Command::Snapshot(Snapshot::Diff { first, second }) => diff::run(&mut context, [first, second]),
        Command::Snapshot(Snapshot::Restore(restore)) => restore::run(&context, restore),
        Command::Snapshot(Snapshot::Status { file }) => status::run(&mut context, file),
        Command::Version => {
            let api = ETCD_VERSION.rsplit_once('.').map_or(ETCD_VERSION, |(minor, _)| minor);
            context.out.line(format_args!("etcdutl version: {ETCD_VERSION}\nAPI version: {api}"));
            Ok(())
        }
        Command::Wal(command) => wal::run(&mut context, command),
    };
    // Flush standard output before the failure is printed.
    context.out.finish().and(done)
}

/// Returns the only argument, or fails with cobra's error text.
fn only<T>(args: &[T]) -> Result<&T, Failure> {
    match args {
        [one] => Ok(one),
        _ => Err(error(format_args!("accepts 1 arg(s), received {}", args.len()))),
    }
}

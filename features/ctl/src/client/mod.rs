//! Command-line client for clusters, compatible with `etcdctl`.

mod arguments;
mod auth;
mod check;
mod completion;
mod endpoint;
mod global;
mod kv;
mod lease;
mod lock;
mod log;
mod maintenance;
mod member;
mod mirror;
mod options;
mod print;
mod process;
mod promote;
mod remote;
mod replace;
mod role;
mod settings;
mod snapshot;
pub(crate) mod terminal;
mod txn;
mod user;
mod watch;
mod words;

use std::ffi::OsString;
use std::io::{self, Write as _};

use clap::{Parser, Subcommand};

use crate::args::{self, Parsed};
use crate::client::global::Global;
use crate::client::print::write_failure;
use crate::failure::{Failure, error};
use crate::tools::Tools;
use crate::{help, operations};

/// Version of etcd whose commands, output and exit codes this program reproduces.
const ETCD_VERSION: &str = "3.7.5";
const API_VERSION: &str = "3.7";

/// Reads and changes the data and the members of a cluster.
#[derive(Debug, Parser)]
#[command(after_help = "The command 'options' shows the flags that all commands take.")]
pub(crate) struct Tool {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Commands,
}

#[derive(Debug, Subcommand)]
enum Commands {
    /// Read a key or a range of keys
    #[command(after_help = "Example: get config/ --prefix")]
    Get(kv::Get),
    /// Write a key
    #[command(after_help = "Example: put config/mode fast")]
    Put(kv::Put),
    /// Delete a key or a range of keys
    #[command(after_help = "Example: del config/ --prefix")]
    Del(kv::Del),
    /// Run several operations in one transaction, depending on conditions
    #[command(after_help = "Example: txn --interactive")]
    Txn(txn::Txn),
    /// Remove all history before a revision
    #[command(after_help = "Example: compaction 1000")]
    Compaction(maintenance::Compaction),
    /// Show or disarm alarms
    #[command(after_help = "Example: alarm list")]
    #[command(subcommand)]
    Alarm(maintenance::Alarm),
    /// Return unused space in a member's database to the file system
    #[command(after_help = "Example: defrag --cluster")]
    Defrag(maintenance::Defrag),
    /// Show health, status or data hash of each member
    #[command(after_help = "Example: endpoint status --cluster -w table")]
    Endpoint(endpoint::Endpoint),
    /// Transfer the leadership to another member
    #[command(after_help = "Example: move-leader 4c1ea65146bfa19e")]
    MoveLeader(maintenance::MoveLeader),
    /// Print changes of keys as they happen
    #[command(after_help = "Example: watch config/ --prefix")]
    Watch(Box<watch::Watch>),
    /// Show the version of this program
    #[command(after_help = "Example: version")]
    Version,
    /// Manage leases, which delete their keys when they end
    #[command(after_help = "Example: lease grant 60")]
    #[command(subcommand)]
    Lease(lease::Lease),
    /// Manage the members of the cluster
    #[command(after_help = "Example: member list -w table")]
    #[command(subcommand)]
    Member(member::Member),
    /// Save a snapshot of a member's database
    #[command(after_help = "Example: snapshot save backup.db")]
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Copy keys to another cluster and replicate their changes
    #[command(after_help = "Example: make-mirror other:2379 --prefix config/")]
    MakeMirror(Box<mirror::MakeMirror>),
    /// Acquire a lock, and optionally run a command while it is held
    #[command(after_help = "Example: lock backup ./backup.sh")]
    Lock(lock::Lock),
    /// Become a candidate in an election, or observe it
    #[command(after_help = "Example: elect scheduler host-1")]
    Elect(lock::Elect),
    /// Enable or disable authentication
    #[command(after_help = "Example: auth status")]
    #[command(subcommand)]
    Auth(auth::Auth),
    /// Manage users
    #[command(after_help = "Example: user add alice")]
    #[command(subcommand)]
    User(user::User),
    /// Manage roles, which hold permissions
    #[command(after_help = "Example: role list")]
    #[command(subcommand)]
    Role(role::Role),
    /// Test the performance of the cluster
    #[command(after_help = "Example: check perf")]
    #[command(subcommand)]
    Check(check::Check),
    /// Print a completion script for a shell
    #[command(after_help = "Example: completion bash")]
    Completion(completion::Completion),
    /// Downgrade the cluster to an earlier version
    #[command(after_help = "Example: downgrade validate 3.6")]
    #[command(subcommand)]
    Downgrade(maintenance::Downgrade),
    /// Show the global flags
    #[command(after_help = "Example: options")]
    Options,
    /// Make a standby a cluster, after the loss of the first one
    #[command(after_help = "Example: promote --endpoints standby:2379")]
    Promote(promote::Promote),
    /// Additional commands that `etcdctl` does not have.
    #[command(flatten)]
    Operation(operations::Command),
}

/// Returns the command as help pages show it, without the global flags.
pub(crate) fn shown(program: &'static str) -> clap::Command {
    help::shown::<Tool>(program)
}

/// Returns the command for completion scripts, with the global flags.
pub(crate) fn completed(program: &'static str) -> clap::Command {
    shown(program).mut_args(|arg| arg.hide(false))
}

/// Runs one command. `program` is the name used in messages, and `args` are the arguments after it.
pub(crate) fn run(program: &'static str, args: &[OsString], tools: Tools) -> Result<(), Failure> {
    let Tool { global, mut command } = match args::parse::<Tool>(program, args, Some(tools))? {
        Parsed::Run(tool) => tool,
        Parsed::Help(text) => return print(&text),
    };
    match &mut command {
        Commands::Version => {
            return print(&format!("etcdctl version: {ETCD_VERSION}\nAPI version: {API_VERSION}\n"));
        }
        Commands::Options => return print(&options::text()),
        Commands::Completion(completion) => return completion.run(program, tools),
        Commands::Watch(watch) => watch.lacks_command = args.last().is_some_and(|word| word == "--"),
        _ => {}
    }
    // These commands read files. A second thread keeps the connection to the server responsive meanwhile.
    let mut runtime = match command {
        Commands::Operation(_) => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    let runtime = runtime.worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(error)?;
    let result = runtime.block_on(command.run(&global));
    // Do not wait for threads that are blocked on standard input or on a child process.
    runtime.shutdown_background();
    result
}

impl Commands {
    async fn run(self, global: &Global) -> Result<(), Failure> {
        match self {
            Commands::Get(command) => command.run(global).await,
            Commands::Put(command) => command.run(global).await,
            Commands::Del(command) => command.run(global).await,
            Commands::Txn(command) => command.run(global).await,
            Commands::Compaction(command) => command.run(global).await,
            Commands::Alarm(command) => command.run(global).await,
            Commands::Defrag(command) => command.run(global).await,
            Commands::Endpoint(command) => command.run(global).await,
            Commands::MoveLeader(command) => command.run(global).await,
            Commands::Watch(command) => command.run(global).await,
            Commands::Lease(command) => command.run(global).await,
            Commands::Member(command) => command.run(global).await,
            Commands::Snapshot(command) => command.run(global).await,
            Commands::MakeMirror(command) => command.run(global).await,
            Commands::Lock(command) => command.run(global).await,
            Commands::Elect(command) => command.run(global).await,
            Commands::Auth(command) => command.run(global).await,
            Commands::User(command) => command.run(global).await,
            Commands::Role(command) => command.run(global).await,
            Commands::Check(command) => command.run(global).await,
            Commands::Downgrade(command) => command.run(global).await,
            Commands::Promote(command) => command.run(global).await,
            Commands::Operation(command) => {
                let diagnoses =
                    matches!(command, operations::Command::Status(_) | operations::Command::Doctor(_));
                let sign_in = if diagnoses { global::SignIn::MayWait } else { global::SignIn::Required };
                let session = global.open_with(sign_in).await?;
                operations::run(command, &session.client, session.printer.format(), &global.variables()).await
            }
            Commands::Version | Commands::Options | Commands::Completion(_) => Ok(()),
        }
    }
}

fn print(text: &str) -> Result<(), Failure> {
    io::stdout().write_all(text.as_bytes()).map_err(|error| write_failure(&error))
}

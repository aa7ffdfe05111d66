//! The server's command line as clap describes it, for the man page and completion scripts.

use clap::{Arg, ArgAction, Command, CommandFactory as _};
use stanchion_proxy::{gateway, grpc};

use crate::config::described;
use crate::demo::Demo;

/// Returns the command with every flag. The server itself parses flags as etcd does.
#[must_use]
pub fn server() -> Command {
    let flags = described().map(|flag| {
        let arg = Arg::new(flag.name).long(flag.name).help(flag.help).help_heading(flag.section);
        match (flag.is_switch, flag.default) {
            (true, _) => arg.action(ArgAction::SetTrue),
            (false, "") => arg.value_name("VALUE"),
            (false, default) => arg.value_name("VALUE").default_value(default),
        }
    });
    let about = "Key-value store for configuration, service discovery and locks; compatible with etcd";
    let more = "Each flag is also an environment variable: --data-dir is ETCD_DATA_DIR. With --config-file, all other \
                flags and variables are ignored.";
    let from = Arg::new("from")
        .long("from")
        .value_name("URL")
        .help("The archive: the value of --backup-to of the cluster");
    let standby = Command::new("standby")
        .about("Keep a copy of a cluster up to date from its backup, and serve reads from it")
        .after_help("All flags of the server apply, also after 'stanchion ctl promote'.")
        .arg(from);
    Command::new("stanchion")
        .about(about)
        .after_help(more)
        .args(flags)
        .subcommand(stanchion_init::Init::command())
        .subcommand(Demo::command())
        .subcommand(standby)
        .subcommand(gateway::Cli::command())
        .subcommand(grpc::Cli::command())
}

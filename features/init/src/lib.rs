//! `stanchion init`: writes the certificates, secrets and settings of a new cluster, without a network.
//!
//! The result is one directory. `docs/production.md` lists its files.
//!
//! | folder | for |
//! |---|---|
//! | one for each member | its machine: the script `deploy` copies it there, and runs the script `install` in it |
//! | `admin` | the administrator; only this folder has the keys of the two authorities |
//! | `clients/NAME` | a program |
//!
//! No command replaces a key or a password. A new folder appears completely or not at all.
//!
//! `cluster` has the operations, `folder` writes files, `member` parses names and hosts, `settings` has the texts of the files,
//! and `steps` has the output.

mod cluster;
mod folder;
mod member;
mod settings;
mod steps;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::iter;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand};

use crate::cluster::Cluster;
use crate::member::Member;
use crate::settings::Backup;

/// Default of `--dir`.
const DIR: &str = "cluster";

/// Write the certificates, secrets and settings of a new cluster
///
/// The command needs no network. It writes a folder for each machine and one for the administrator, and prints the next steps.
/// It never replaces a key.
#[derive(Debug, Parser)]
#[command(name = "init", bin_name = "stanchion init", subcommand_negates_reqs = true)]
#[command(arg_required_else_help = true, disable_help_subcommand = true)]
#[command(after_help = "Example: stanchion init a=10.0.0.1 b=10.0.0.2 c=10.0.0.3 --backup-to /mnt/backup")]
pub struct Init {
    /// Name of each member, with the IP address or host name of its machine
    #[arg(value_name = "NAME=HOST", required = true)]
    members: Vec<Member>,
    /// Directory that all machines mount, or bucket, for an encrypted continuous backup
    #[arg(long, value_name = "URL", value_parser = settings::backup_target)]
    backup_to: Option<String>,
    /// File with the credentials for the bucket; each member gets a copy
    #[arg(long, value_name = "FILE", requires = "backup_to")]
    backup_credentials_file: Option<PathBuf>,
    /// Further address or host name at which clients reach the members; repeat it for several
    #[arg(long, value_name = "HOST", value_parser = member::host)]
    load_balancer: Vec<String>,
    /// Directory with the folders of the cluster
    #[arg(long, value_name = "DIR", default_value = DIR, global = true)]
    dir: PathBuf,
    #[command(subcommand)]
    later: Option<Later>,
}

/// Commands for an existing directory.
#[derive(Debug, Subcommand)]
enum Later {
    /// Issue a certificate for a program
    #[command(after_help = "Example: stanchion init client app")]
    Client {
        /// The user as which the program acts
        #[arg(value_parser = member::name)]
        name: String,
    },
    /// Write the folder of a further member, and add it to the list of each member
    #[command(after_help = "Example: stanchion init member d=10.0.0.4")]
    Member {
        /// Name of the member, with the IP address or host name of its machine
        #[arg(value_name = "NAME=HOST")]
        member: Member,
    },
    /// Add an encrypted continuous backup to a cluster that has none
    #[command(after_help = "Example: stanchion init backup /mnt/backup")]
    Backup {
        /// Directory that all machines mount, or bucket
        #[arg(value_name = "URL", value_parser = settings::backup_target)]
        to: String,
        /// File with the credentials for the bucket; each member gets a copy
        #[arg(long, value_name = "FILE")]
        backup_credentials_file: Option<PathBuf>,
    },
    /// Renew all certificates with their present keys, and give each member the list in admin/members
    #[command(after_help = "Example: stanchion init renew")]
    Renew {
        /// Add an address or host name at which clients reach the members; repeat it for several
        #[arg(long, value_name = "HOST", value_parser = member::host)]
        load_balancer: Vec<String>,
    },
}

/// Parses the arguments after `init`.
///
/// # Errors
/// The help text or the invalid argument.
pub fn parse(args: &[OsString]) -> Result<Init, clap::Error> {
    Init::try_parse_from(iter::once(&OsString::from("init")).chain(args))
}

/// Writes the files. Returns the text with the next steps.
///
/// # Errors
/// A folder exists already, the members contradict each other, or a file cannot be read or written.
pub fn run(init: &Init) -> Result<String> {
    let Some(later) = &init.later else {
        let credentials = init.backup_credentials_file.as_deref();
        let backup = init.backup_to.as_deref().map(|to| Backup::new(to, credentials)).transpose()?;
        Cluster::create(&init.dir, &init.members, backup.as_ref(), &init.load_balancer)?;
        return Ok(steps::created(&init.dir, &init.members, backup.as_ref()));
    };
    ensure!(
        init.members.is_empty() && init.backup_to.is_none(),
        "a list of members and --backup-to are only for a new cluster; omit them, or use: stanchion init backup URL"
    );
    ensure!(
        init.load_balancer.is_empty(),
        "to add a load balancer, use: stanchion init renew --load-balancer HOST"
    );
    let mut cluster = Cluster::open(&init.dir)?;
    Ok(match later {
        Later::Client { name } => steps::client(&cluster.add_client(name)?, name),
        Later::Member { member } => {
            cluster.add_member(member)?;
            steps::member(&init.dir, member, &cluster.members)
        }
        Later::Backup { to, backup_credentials_file } => {
            let backup = Backup::new(to, backup_credentials_file.as_deref())?;
            cluster.add_backup(&backup)?;
            steps::backup(&init.dir, &cluster.members, &backup)
        }
        Later::Renew { load_balancer } => {
            steps::renewed(&init.dir, &cluster.renew(load_balancer)?, &cluster.members, load_balancer)
        }
    })
}

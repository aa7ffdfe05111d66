//! The `doctor` command: finds common mistakes in a cluster or data directory and suggests a fix for each.

use std::path::PathBuf;

use stanchion_checks::rules::{Directory, check_cluster, finding};
use stanchion_checks::{Finding, Severity};
use stanchion_client::Client;

use super::print::print;
use crate::failure::{Failure, exit_code};

/// Checks a cluster for common mistakes and suggests a fix for each
///
/// The command reads the status and metrics of all members, and compares hashes of their data. The exit code is 1 if there is an
/// error; warnings and notes do not change it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl doctor --data-dir /var/lib/etcd/default")]
pub(crate) struct Doctor {
    /// Check this data directory too
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Do not compare the data, for which each member reads its whole database
    #[arg(long)]
    skip_data: bool,
}

pub(crate) async fn run(
    doctor: Doctor,
    client: &Client,
    is_json: bool,
    variables: &str,
) -> Result<(), Failure> {
    let mut findings = match &doctor.data_dir {
        None => Vec::new(),
        Some(path) => {
            let read = Directory::read(path);
            let failure = |error| Failure::new(exit_code::ERROR, format!("{}: {error}", path.display()));
            read.map_err(failure)?.check()
        }
    };
    findings.extend(check_cluster(client, doctor.skip_data).await);
    for finding in &mut findings {
        finding.remedy = finding.remedy.replace("stanchion ctl ", &format!("{variables}stanchion ctl "));
    }
    finding::sort(&mut findings);
    print(if is_json { finding::json(&findings) } else { finding::text(&findings) })?;
    match findings.first() {
        Some(Finding { severity: Severity::Error, .. }) => Err(Failure::verbatim(exit_code::ERROR, "")),
        _ => Ok(()),
    }
}

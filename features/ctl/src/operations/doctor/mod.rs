//! The `doctor` command: finds common mistakes in a cluster or data directory and suggests a fix for each.
//!
//! Each check is a function from collected data to findings. `docs/troubleshooting.md` lists all checks.

mod access;
mod alarms;
mod backup;
mod connection;
mod directory;
mod finding;
mod measurements;
mod membership;
mod standpoint;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::SystemTime;

use stanchion_client::Client;

pub(super) use self::access::wants_user;
pub(super) use self::connection::remedy as connection_remedy;
use self::directory::Directory;
pub use self::finding::{Finding, Severity};
pub use self::standpoint::Standpoint;
use super::data::Data;
use super::print::print;
use super::standby::Standby;
use super::survey::Survey;
use crate::failure::{Failure, exit_code};

/// Checks a cluster for common mistakes and suggests a fix for each
///
/// The command reads the status and metrics of all members, and compares hashes of their data. The exit code is 1 if there is an
/// error; warnings and notes do not change it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl doctor --data-dir /var/lib/stanchion")]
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

async fn check_cluster(client: &Client, skips_data: bool) -> Vec<Finding> {
    if let Some(standbys) = Standby::at(client).await {
        return standbys.iter().map(backup::standby).collect();
    }
    let cluster = match Survey::new(client).ask().await {
        Ok(cluster) => cluster,
        Err(error) if access::wants_user(&error.to_string()) => {
            return vec![Finding { severity: Severity::Error, ..access::unchecked("members", &error) }];
        }
        Err(error) => {
            let remedy = connection::remedy(&error.to_string());
            let fact = format!("no endpoint answers: {error}");
            return vec![Finding::new(Severity::Error, "endpoint", "cluster", fact, remedy)];
        }
    };
    let now =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64());
    let data = if skips_data { None } else { Some(Data::compare(client, &cluster).await) };
    let mut findings = membership::check(&cluster, data.as_ref());
    findings.extend(alarms::check(&cluster, data.as_ref()));
    findings.extend(measurements::check(&cluster, now));
    findings.extend(backup::check(&cluster));
    // Without a leader, these requests would time out.
    if cluster.members.iter().any(|seen| seen.answer.as_ref().is_ok_and(|answer| answer.status.leader != 0)) {
        findings.extend(access::check(client, &cluster).await);
    }
    findings
}

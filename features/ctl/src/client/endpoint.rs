//! The `endpoint` commands: health, status and hash of each member.

use std::time::Instant;

use clap::{Args, Subcommand};
use stanchion_client::proto::{
    AlarmRequest, AlarmType, HashKvRequest, RangeRequest, StatusRequest, alarm_request::AlarmAction,
};
use stanchion_client::{Client, Reason};

use crate::client::arguments::Surplus;
use crate::client::global::{Global, Session};
use crate::client::print::{Hashes, Health, Healths, Statuses};
use crate::client::remote;
use crate::failure::{Failure, error, exit_code};
use crate::numbers;
use crate::output::{Format, complain};

#[derive(Args, Clone, Debug)]
pub(crate) struct Endpoint {
    /// Query all members, not only those of --endpoints
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    command: Commands,
}

#[derive(Clone, Debug, Subcommand)]
enum Commands {
    /// Check whether the members can serve requests
    #[command(after_help = "Example: endpoint health --cluster")]
    Health(Surplus),
    /// Show version, size, leader and revisions of the members
    #[command(after_help = "Example: endpoint status --cluster -w table")]
    Status(Surplus),
    /// Show hashes of the members' data, which are equal at the same revision
    #[command(after_help = "Example: endpoint hashkv --cluster")]
    Hashkv {
        #[command(flatten)]
        surplus: Surplus,
        /// Hash the data at this revision instead of the newest one
        #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true)]
        rev: i64,
    },
}

impl Endpoint {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let session = global.open().await?;
        let targets = session.targets(self.cluster).await?;
        match self.command {
            Commands::Health(_) => healths(&session, targets).await,
            Commands::Status(_) => {
                let (answers, failure) =
                    ask_all(&session, targets, &StatusRequest {}, "Failed to get the status of endpoint")
                        .await?;
                session.printer.print(&Statuses(answers))?;
                failure.map_or(Ok(()), |_| Err(Failure::verbatim(exit_code::ERROR, "")))
            }
            Commands::Hashkv { rev, .. } => {
                let request = HashKvRequest { revision: rev };
                let (answers, failure) =
                    ask_all(&session, targets, &request, "Failed to get the hash of endpoint").await?;
                session.printer.print(&Hashes(answers))?;
                failure.map_or(Ok(()), |refusal| Err(refusal.into()))
            }
        }
    }
}

/// Responses with the endpoint of each.
type Answers<A> = Vec<(String, A)>;

/// Sends the same request to each endpoint. Prints the endpoints that failed and returns the last failure.
async fn ask_all<C: stanchion_client::grpc::Call + Sync>(
    session: &Session,
    targets: Vec<String>,
    request: &C,
    complaint: &str,
) -> Result<(Answers<C::Answer>, Option<remote::Refusal>), Failure> {
    let (mut answers, mut failure) = (Vec::new(), None);
    for endpoint in targets {
        match remote::call(&session.at(&endpoint)?, request).await {
            Ok(answer) => answers.push((endpoint, answer)),
            Err(refusal) => {
                complain(&format!("{complaint} {endpoint} ({refusal})"));
                failure = Some(refusal);
            }
        }
    }
    Ok((answers, failure))
}

async fn healths(session: &Session, targets: Vec<String>) -> Result<(), Failure> {
    let mut checks = Vec::new();
    let is_for_people = matches!(session.printer.format(), Format::Simple | Format::Table);
    for endpoint in targets {
        checks.push(tokio::spawn(health(session.at(&endpoint)?, endpoint, is_for_people)));
    }
    let mut healths = Vec::new();
    for check in checks {
        healths.push(check.await.map_err(error)?);
    }
    let healths = Healths(healths);
    session.printer.print(&healths)?;
    let mut is_healthy = true;
    for health in &healths.0 {
        let Some(error) = &health.error else { continue };
        is_healthy = false;
        if session.printer.format() == Format::Simple {
            complain(&format!("{} is unhealthy: failed to commit proposal: {error}", health.endpoint));
        }
    }
    if is_healthy { Ok(()) } else { Err(Failure::new(exit_code::ERROR, "unhealthy cluster")) }
}

/// Checks one member. It is healthy if a linearizable read succeeds and it has no alarm.
async fn health(client: Client, endpoint: String, is_for_people: bool) -> Health {
    let start = Instant::now();
    let read =
        remote::call_as("client", &client, &RangeRequest { key: "health".into(), ..Default::default() })
            .await;
    let took = start.elapsed();
    let error = match read {
        // The permission check needs a linearizable read, so this error proves that the read works.
        Err(refusal) if !refusal.is(Reason::PermissionDenied) => {
            Some(if is_for_people { refusal.to_string() } else { refusal.as_in_etcd() })
        }
        _ => alarms(&client).await,
    };
    Health { endpoint, took, error }
}

async fn alarms(client: &Client) -> Option<String> {
    let request = AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() };
    let Ok(answer) = remote::call_as("client", client, &request).await else {
        return Some("Unable to fetch the alarm list".to_owned());
    };
    let names = answer.alarms.iter().map(|alarm| match AlarmType::try_from(alarm.alarm) {
        Ok(AlarmType::Nospace) => "NOSPACE ",
        Ok(AlarmType::Corrupt) => "CORRUPT ",
        _ => "UNKNOWN ",
    });
    let names: String = names.collect();
    (!names.is_empty()).then(|| format!("Active Alarm(s): {names}"))
}

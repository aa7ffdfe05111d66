//! The commands `alarm`, `compaction`, `defrag`, `move-leader` and `downgrade`.

use std::time::Instant;

use clap::{Args, Subcommand};
use stanchion_client::proto::{
    AlarmRequest, CompactionRequest, DefragmentRequest, DowngradeRequest, MoveLeaderRequest, StatusRequest,
    alarm_request::AlarmAction, downgrade_request::DowngradeAction,
};

use crate::client::arguments::{Surplus, bad_arguments, only};
use crate::client::global::Global;
use crate::client::print::{Done, Downgraded};
use crate::client::remote;
use crate::client::settings::format_time;
use crate::failure::{Failure, error, exit_code};
use crate::numbers;
use crate::output::complain;

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Alarm {
    /// Disarm all alarms
    #[command(after_help = "Example: alarm disarm")]
    Disarm(Surplus),
    /// Show all alarms: NOSPACE or CORRUPT, with the member
    #[command(after_help = "Example: alarm list")]
    List(Surplus),
}

impl Alarm {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let (name, action, surplus) = match self {
            Alarm::Disarm(surplus) => ("disarm", AlarmAction::Deactivate, surplus),
            Alarm::List(surplus) => ("list", AlarmAction::Get, surplus),
        };
        surplus.refuse(format_args!("alarm {name} command accepts no arguments"))?;
        let session = global.open().await?;
        let request = |action: AlarmAction| AlarmRequest { action: action.into(), ..Default::default() };
        let mut answer = session.call(&request(AlarmAction::Get)).await?;
        if action == AlarmAction::Deactivate {
            // The server disarms one alarm per request, so there is no single header for the result.
            answer.header = None;
            for alarm in std::mem::take(&mut answer.alarms) {
                let one =
                    AlarmRequest { action: action.into(), member_id: alarm.member_id, alarm: alarm.alarm };
                answer.alarms.extend(session.call(&one).await?.alarms);
            }
        }
        session.printer.print(&answer)
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Compaction {
    /// The first revision to keep
    #[arg(value_name = "REVISION")]
    words: Vec<String>,
    /// Wait until the member has removed the old revisions from its database
    #[arg(long)]
    physical: bool,
}

impl Compaction {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let revision = only(&self.words, "compaction command needs 1 argument")?;
        let revision = numbers::signed(revision, 10).map_err(error)?;
        let session = global.open_without_limit().await?;
        session.call(&CompactionRequest { revision, physical: self.physical }).await?;
        session.printer.say(&format!("compacted revision {revision}"))
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Defrag {
    #[command(flatten)]
    surplus: Surplus,
    /// Defragment all members, one after the other
    #[arg(long)]
    cluster: bool,
}

impl Defrag {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        // A member may take long, and first finishes a running compaction.
        let session = global.open_without_limit().await?;
        let mut has_failed = false;
        for endpoint in session.targets(self.cluster).await? {
            let start = Instant::now();
            let answer = remote::call(&session.at(&endpoint)?, &DefragmentRequest {}).await;
            let took = format_time(start.elapsed());
            match answer {
                Ok(_) => {
                    let text = format!("Finished defragmenting etcd member[{endpoint}]. took {took}");
                    session.printer.say(&text)?;
                }
                Err(error) => {
                    has_failed = true;
                    complain(&format!(
                        "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})"
                    ));
                }
            }
        }
        if has_failed { Err(Failure::verbatim(exit_code::ERROR, "")) } else { Ok(()) }
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct MoveLeader {
    /// Id of the next leader, as in `member list`
    #[arg(value_name = "ID")]
    words: Vec<String>,
}

impl MoveLeader {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let target = only(&self.words, "move-leader command needs 1 argument")?;
        let target = numbers::unsigned(target, 16).map_err(bad_arguments)?;
        let session = global.open().await?;
        for endpoint in &session.endpoints {
            let client = session.at(endpoint)?;
            let status = remote::call(&client, &StatusRequest {}).await?;
            let leader = status.leader;
            if status.header.unwrap_or_default().member_id == leader {
                let answer = remote::call(&client, &MoveLeaderRequest { target_id: target }).await?;
                let text = format!("Leadership transferred from {leader:x} to {target:x}").into();
                return session.printer.print(&Done { header: answer.header, text });
            }
        }
        Err(bad_arguments(format!("no leader endpoint given at [{}]", session.endpoints.join(" "))))
    }
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Downgrade {
    /// Check whether the cluster can be downgraded to a version
    #[command(after_help = "Example: downgrade validate 3.6")]
    Validate {
        /// The earlier version, for example 3.6
        #[arg(value_name = "VERSION")]
        words: Vec<String>,
    },
    /// Start a downgrade, so that servers of an earlier version can join
    #[command(after_help = "Example: downgrade enable 3.6")]
    Enable {
        /// The earlier version, for example 3.6
        #[arg(value_name = "VERSION")]
        words: Vec<String>,
    },
    /// Cancel a downgrade and keep the current version
    #[command(after_help = "Example: downgrade cancel")]
    Cancel(Surplus),
}

impl Downgrade {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let (step, action, version) = match self {
            Downgrade::Validate { words } => ("validate", DowngradeAction::Validate, version(words)?),
            Downgrade::Enable { words } => ("enable", DowngradeAction::Enable, version(words)?),
            Downgrade::Cancel(_) => ("cancel", DowngradeAction::Cancel, ""),
        };
        let session = global.open().await?;
        let request = DowngradeRequest { action: action.into(), version: version.to_owned() };
        session.printer.print(&Downgraded { step, answer: session.call(&request).await? })
    }
}

fn version(words: &[String]) -> Result<&str, Failure> {
    match words {
        [] => Err(bad_arguments("TARGET_VERSION not provided")),
        [version] if version.is_empty() => Err(bad_arguments("target version not provided")),
        [version] => Ok(version),
        _ => Err(bad_arguments("too many arguments")),
    }
}

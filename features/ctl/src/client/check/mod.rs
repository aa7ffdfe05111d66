//! The `check` commands: run a load on a cluster and compare the results with limits for a healthy cluster.

mod datascale;
mod load;
mod perf;

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use stanchion_client::proto::{CompactionRequest, DefragmentRequest, RangeRequest};
use stanchion_client::{Client, Kv as _, prefix_end};

use crate::client::global::{Global, Session};
use crate::client::remote;
use crate::failure::{Failure, exit_code};
use crate::output::quoted;

/// Time limit for deleting the keys of a check.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Check {
    /// Write for 60 s and check throughput and latency
    #[command(after_help = "Example: check perf --load=m")]
    Perf(PerfArgs),
    /// Write many keys and show how much memory they take
    #[command(after_help = "Example: check datascale --load=s")]
    Datascale(DatascaleArgs),
}

#[derive(Args, Clone, Debug)]
pub(crate) struct PerfArgs {
    /// Size of the load: s, m, l or xl
    #[arg(long, default_value = "s")]
    load: String,
    /// Prefix of the written keys
    #[arg(long, default_value = "/etcdctl-check-perf/")]
    prefix: OsString,
    #[command(flatten)]
    after: After,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct DatascaleArgs {
    /// Size of the load: s, m, l or xl
    #[arg(long, default_value = "s")]
    load: String,
    /// Prefix of the written keys
    #[arg(long, default_value = "/etcdctl-check-datascale/")]
    prefix: OsString,
    #[command(flatten)]
    after: After,
}

/// Optional maintenance after a check.
#[derive(Args, Clone, Copy, Debug)]
struct After {
    /// Compact the history after the check
    #[arg(long)]
    auto_compact: bool,
    /// Defragment the members after the check
    #[arg(long)]
    auto_defrag: bool,
}

impl Check {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        match self {
            Check::Perf(arguments) => perf::run(arguments, global).await,
            Check::Datascale(arguments) => datascale::run(arguments, global).await,
        }
    }
}

/// Returns the index of a load size in the order s, m, l, xl.
fn size_of(load: &str) -> Result<usize, Failure> {
    let names = [["s", "small"], ["m", "medium"], ["l", "large"], ["xl", "xLarge"]];
    names
        .iter()
        .position(|names| names.contains(&load))
        .ok_or_else(|| Failure::new(exit_code::NOT_SUPPORTED, format!("unknown load option {load}")))
}

/// Fails if the check would delete existing keys. `hint` contains the text around the command that removes
/// them.
async fn require_free(session: &Session, prefix: &[u8], hint: &str) -> Result<(), Failure> {
    let found = session
        .call(&RangeRequest {
            key: prefix.to_vec().into(),
            range_end: prefix_end(prefix),
            limit: 1,
            keys_only: true,
            ..Default::default()
        })
        .await?;
    if found.kvs.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "prefix {} has keys. Delete with {hint}etcdctl del --prefix {}{hint} first",
        quoted(prefix),
        String::from_utf8_lossy(prefix)
    );
    Err(Failure::new(exit_code::INVALID_INPUT, reason))
}

/// Deletes the keys of a check and runs the requested maintenance. Errors are printed but do not change the
/// result.
async fn clean_up(session: &Session, prefix: &[u8], after: After) -> Result<(), Failure> {
    let client: Client = session.client.with_timeout(CLEANUP_TIMEOUT);
    let say = |text: String| session.printer.say(&text);
    let deleted = match client.delete(prefix).prefix().await {
        Ok(deleted) => deleted,
        Err(error) => {
            let error = remote::Refusal::new(error);
            return say(format!("FAIL: Cleanup failed during key deletion: ERROR({error})"));
        }
    };
    if after.auto_compact {
        let revision = deleted.header.unwrap_or_default().revision;
        say(format!("Compacting with revision {revision}"))?;
        remote::call(&client, &CompactionRequest { revision, physical: true }).await?;
        say(format!("Compacted with revision {revision}"))?;
    }
    if after.auto_defrag {
        for endpoint in &session.endpoints {
            say(format!("Defragmenting {endpoint:?}"))?;
            let member = session.at(endpoint)?.with_timeout(CLEANUP_TIMEOUT);
            remote::call(&member, &DefragmentRequest {}).await?;
            say(format!("Defragmented {endpoint:?}"))?;
        }
    }
    Ok(())
}

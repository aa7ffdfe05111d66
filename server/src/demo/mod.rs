//! `stanchion demo-cluster`. With `--json`, it is a test cluster for programs in any language. Each line of the input is a command,
//! and gets one line as its answer. The cluster ends with the input. `stanchion-demo` has the form for people.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;
use serde_json::{Value, json};
use stanchion_client::op;
pub use stanchion_demo::{Demo, parse};
use tokio::sync::oneshot;

use crate::TestCluster;
use crate::front::raise_limit;
use crate::lifecycle::{Signals, Stop};

/// Maximum length of a command in bytes. A request can have 1.5 MiB.
const LINE_BYTES_MAX: u64 = 4 << 20;

/// A line of the input. Each is the method of [`TestCluster`] with the same name.
#[derive(Debug, Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case", deny_unknown_fields)]
enum Command {
    // With braces, unknown fields are refused.
    Leader {},
    Follower {},
    Kill {
        member: usize,
    },
    Restart {
        member: usize,
    },
    CutOff {
        member: usize,
    },
    Hang {
        member: usize,
    },
    Reconnect {
        member: usize,
    },
    MoveLeader {
        member: usize,
    },
    CutConnections {},
    DropNextAnswer {},
    EndLease {
        lease: LeaseId,
    },
    EndLeaseOf {
        prefix: String,
    },
    CompactUnderWatchers {
        #[serde(default)]
        put: BTreeMap<String, String>,
        #[serde(default)]
        delete: Vec<String>,
    },
}

/// The JSON API has ids as strings, because JavaScript rounds large numbers.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "a lease is a decimal id, as a number or a string")]
enum LeaseId {
    Number(i64),
    Text(String),
}

/// Runs three members until a signal stops them.
///
/// # Errors
/// A member cannot be started or exits by itself.
pub fn run(demo: &Demo) -> Result<Stop> {
    if !demo.json {
        return stanchion_demo::run(demo);
    }
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio.block_on(run_for_tests(Duration::from_millis(demo.election_timeout)))
}

/// Runs the cluster until the input ends or a signal arrives.
async fn run_for_tests(election_timeout: Duration) -> Result<Stop> {
    raise_limit()?;
    let mut signals = Signals::install().context("signals cannot be handled")?;
    tokio::select! {
        stop = signals.stop() => Ok(stop),
        served = serve(election_timeout) => match served {
            // The test has ended without reading the answer.
            Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::BrokenPipe) => Ok(Stop::EndOfInput),
            served => served.map(|()| Stop::EndOfInput),
        },
    }
}

async fn serve(election_timeout: Duration) -> Result<()> {
    let mut cluster = TestCluster::start_with(|member| member.election_timeout(election_timeout)).await?;
    print(&json!({ "endpoints": cluster.endpoints(), "dir": cluster.dir().to_string_lossy() }))?;
    while let Some(line) = next_line().await.context("the input cannot be read")? {
        if !line.trim_ascii().is_empty() {
            let answer = execute(&mut cluster, &line).await;
            print(&answer.unwrap_or_else(|error| json!({ "error": format!("{error:#}") })))?;
        }
    }
    Ok(())
}

async fn execute(cluster: &mut TestCluster, line: &[u8]) -> Result<Value> {
    if line.len() as u64 > LINE_BYTES_MAX {
        bail!("a command has at most {LINE_BYTES_MAX} bytes");
    }
    let command = serde_json::from_slice(line)
        .context(r#"write a command such as {"command": "kill", "member": 0}"#)?;
    match command {
        Command::Leader {} => return Ok(json!({ "member": cluster.leader().await? })),
        Command::Follower {} => return Ok(json!({ "member": cluster.follower().await? })),
        Command::Kill { member } => cluster.kill(member).await?,
        Command::Restart { member } => cluster.restart(member).await?,
        Command::CutOff { member } => cluster.cut_off(member).await?,
        Command::Hang { member } => cluster.hang(member)?,
        Command::Reconnect { member } => cluster.reconnect(member).await?,
        Command::MoveLeader { member } => cluster.move_leader(member).await?,
        Command::CutConnections {} => cluster.cut_connections(),
        Command::DropNextAnswer {} => cluster.drop_next_answer().await?,
        Command::EndLease { lease: LeaseId::Number(id) } => cluster.end_lease(id).await?,
        Command::EndLease { lease: LeaseId::Text(id) } => {
            cluster
                .end_lease(id.parse().with_context(|| format!("the lease {id:?} is no decimal id"))?)
                .await?;
        }
        Command::EndLeaseOf { prefix } => {
            return Ok(json!({ "lease": cluster.end_lease_of(prefix).await?.to_string() }));
        }
        Command::CompactUnderWatchers { put, delete } => {
            let puts = put.into_iter().map(|(key, value)| op::put(key, value).into());
            let missed = puts.chain(delete.into_iter().map(|key| op::delete(key).into())).collect();
            return Ok(json!({ "revision": cluster.compact_under_watchers(missed).await? }));
        }
    }
    Ok(json!({}))
}

fn print(answer: &Value) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{answer}").and_then(|()| out.flush())
}

/// Reads a line of the input on a detached thread, because such a read cannot be cancelled.
async fn next_line() -> io::Result<Option<Vec<u8>>> {
    let (sender, line) = oneshot::channel();
    stanchion_pool::spawn(move || drop(sender.send(read_line(&mut io::stdin().lock()))))?;
    line.await.map_err(io::Error::other)?
}

/// Returns the next line, or `None` at the end. Of a line that is too long, it returns one byte more than the limit.
fn read_line(input: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    input.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut line)?;
    if line.len() as u64 > LINE_BYTES_MAX && !line.ends_with(b"\n") {
        input.skip_until(b'\n')?;
    }
    Ok(Some(line).filter(|line| !line.is_empty()))
}

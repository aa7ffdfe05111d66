//! The `lease` commands: grant, revoke, inspect and renew leases.

use std::time::{Duration, Instant};

use clap::Subcommand;
use stanchion_client::proto::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};

use crate::client::arguments::{Surplus, bad_arguments, only};
use crate::client::global::Global;
use crate::client::print::{Done, Granted, Leases, Remaining, Renewed};
use crate::client::remote::Refusal;
use crate::failure::{Failure, exit_code};
use crate::numbers;
use crate::output::{Format, complain};

/// Delay before a failed renewal is retried.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Lease {
    /// Create a lease that expires after TTL seconds unless it is renewed
    #[command(after_help = "Example: lease grant 60")]
    Grant {
        /// Time to live in seconds
        #[arg(value_name = "TTL")]
        words: Vec<String>,
    },
    /// Revoke a lease and delete its keys
    #[command(after_help = "Example: lease revoke 219ea1fc6d6bcf19")]
    Revoke {
        /// Id of the lease, as in `lease list`
        #[arg(value_name = "ID")]
        words: Vec<String>,
    },
    /// Show the remaining time of a lease
    #[command(after_help = "Example: lease timetolive 219ea1fc6d6bcf19 --keys")]
    Timetolive {
        /// Id of the lease, as in `lease list`
        #[arg(value_name = "ID")]
        words: Vec<String>,
        /// Show the keys of the lease too
        #[arg(long)]
        keys: bool,
    },
    /// Show the ids of all leases
    #[command(after_help = "Example: lease list")]
    List(Surplus),
    /// Renew a lease until the program is stopped
    #[command(after_help = "Example: lease keep-alive 219ea1fc6d6bcf19")]
    KeepAlive {
        /// Id of the lease, as in `lease list`
        #[arg(value_name = "ID")]
        words: Vec<String>,
        /// Renew the lease once
        #[arg(long)]
        once: bool,
    },
}

fn lease_id(text: &str) -> Result<i64, Failure> {
    numbers::signed(text, 16)
        .map_err(|error| bad_arguments(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}

impl Lease {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        match self {
            Lease::Grant { words } => {
                let ttl = only(words, "lease grant command needs TTL argument")?;
                let ttl =
                    numbers::signed(ttl, 10).map_err(|error| bad_arguments(format!("bad TTL ({error})")))?;
                let session = global.open().await?;
                let granted = session.call(&LeaseGrantRequest { ttl, id: 0 }).await;
                session.printer.print(&Granted(granted.map_err(|error| explained(&error, "grant"))?))
            }
            Lease::Revoke { words } => {
                let id = lease_id(only(words, "lease revoke command needs 1 argument")?)?;
                let session = global.open().await?;
                let revoked = session.call(&LeaseRevokeRequest { id }).await;
                let header = revoked.map_err(|error| explained(&error, "revoke"))?.header;
                session.printer.print(&Done { header, text: format!("lease {id:016x} revoked").into() })
            }
            Lease::Timetolive { words, keys } => {
                let id = lease_id(only(words, "lease timetolive command needs lease ID as argument")?)?;
                let session = global.open_without_limit().await?;
                let answer = session.call(&LeaseTimeToLiveRequest { id, keys: *keys }).await;
                let answer = answer.map_err(|error| error.with_code(exit_code::BAD_CONNECTION))?;
                session.printer.print(&Remaining { answer, with_keys: *keys })
            }
            Lease::List(_) => {
                let session = global.open_without_limit().await?;
                let answer = session.call(&LeaseLeasesRequest {}).await;
                let answer = answer.map_err(|error| error.with_code(exit_code::BAD_CONNECTION))?;
                session.printer.print(&Leases(answer))
            }
            Lease::KeepAlive { words, once } => {
                let id = lease_id(only(words, "lease keep-alive command needs lease ID as argument")?)?;
                keep_alive(global, id, *once).await
            }
        }
    }
}

fn explained(refusal: &Refusal, action: &str) -> Failure {
    refusal.within(exit_code::ERROR, &format!("failed to {action} lease ({refusal})"))
}

/// Renews a lease once, or until the lease ends.
async fn keep_alive(global: &Global, id: i64, once: bool) -> Result<(), Failure> {
    let session = global.open().await?;
    let mut end = Instant::now();
    let mut has_failed = false;
    loop {
        let sent = Instant::now();
        let answer = match session.client.call(&LeaseKeepAliveRequest { id }).await.map_err(Refusal::new) {
            Ok(answer) => answer,
            // The lease has not expired yet, and the next attempt may succeed.
            Err(refusal) if sent < end => {
                if !std::mem::replace(&mut has_failed, true) {
                    complain(&format!(
                        "lease {id:016x} is not renewed ({refusal}); trying again until it expires"
                    ));
                }
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            Err(refusal) => return Err(refusal.with_code(exit_code::BAD_CONNECTION)),
        };
        has_failed = false;
        if answer.ttl <= 0 {
            if once {
                let reason = "etcdserver: requested lease not found";
                return Err(Failure::new(exit_code::BAD_CONNECTION, reason));
            }
            return match session.printer.format() {
                Format::Simple => session.printer.say(&format!("lease {id:016x} expired or revoked.")),
                _ => Ok(()),
            };
        }
        let ttl = Duration::from_secs(answer.ttl.unsigned_abs());
        session.printer.print(&Renewed(answer))?;
        if once {
            return Ok(());
        }
        end = sent + ttl;
        tokio::time::sleep(ttl / 3).await;
    }
}

//! The commands `lock` and `elect`: hold a lock or a leadership until a signal arrives.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::time::Duration;

use clap::Args;
use stanchion_client::proto::{RangeRequest, RangeResponse};
use stanchion_client::sync::{Election, Mutex};
use stanchion_client::{Client, Error, Lease};
use tokio::signal::unix::SignalKind;

use crate::client::arguments::bad_arguments;
use crate::client::global::{Global, Session};
use crate::client::process;
use crate::client::remote::Refusal;
use crate::failure::{Failure, error};
use crate::numbers;
use crate::output::Format;
use crate::signals::Listener;

/// Lease TTL of a candidate, and of a lock with `--ttl=0`. A holder that stops renewing loses its key after this time.
const SESSION_TTL: Duration = Duration::from_secs(60);

fn refused(error: Error) -> Failure {
    Refusal::new(error).into()
}

/// Receives SIGINT and SIGTERM. Both release the lock or leadership before the command ends.
fn listen() -> Result<Listener, Failure> {
    Listener::new(&[SignalKind::interrupt(), SignalKind::terminate()]).map_err(error)
}

/// Waits for `result` or a signal, whichever comes first.
async fn unless<T>(
    signals: &mut Listener,
    result: impl Future<Output = Result<T, Error>>,
) -> Result<T, Failure> {
    tokio::select! {
        result = result => result.map_err(refused),
        () = signals.next() => Err(error("context canceled")),
    }
}

/// Prints the key-value pair of a lock or leader.
async fn print_key(session: &Session, client: &Client, key: &[u8]) -> Result<(), Failure> {
    let request = RangeRequest { key: key.to_vec().into(), ..Default::default() };
    let answer = client.call(&request).await.map_err(refused)?;
    if answer.kvs.is_empty() {
        return Err(error("lock lost on init"));
    }
    session.printer.print(&answer)
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Lock {
    /// The name of the lock, and a command that runs while the lock is held
    #[arg(value_names = ["NAME", "COMMAND"])]
    words: Vec<OsString>,
    /// Lease TTL in seconds: if this program loses its connection, the lock is released after this time. 0 selects 60
    #[arg(long, default_value = "10", value_parser = numbers::flag)]
    ttl: i64,
}

impl Lock {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let Some((name, command)) = self.words.split_first() else {
            return Err(bad_arguments("lock takes a lock name argument and an optional command to execute"));
        };
        let session = global.open().await?;
        let mut signals = listen()?;
        let ttl = if self.ttl > 0 { Duration::from_secs(self.ttl.unsigned_abs()) } else { SESSION_TTL };
        let lease = unless(&mut signals, session.client.lease(ttl)).await?;
        let result = lock(&session, &lease, name, command, &mut signals).await;
        // Ignored: without this call, the lease expires by itself.
        let _ = lease.revoke().await;
        result
    }
}

/// Acquires a lock, runs the command or waits for a signal, and releases the lock.
async fn lock(
    session: &Session,
    lease: &Lease,
    name: &OsStr,
    command: &[OsString],
    signals: &mut Listener,
) -> Result<(), Failure> {
    let guard = unless(signals, Mutex::new(lease, name.as_bytes()).lock()).await?;
    match command {
        [] => hold(session, lease, guard.key(), signals, "session expired").await?,
        _ => run_with(command, guard.key(), guard.fencing_token()).await?,
    }
    guard.unlock().await.map_err(refused)
}

/// Prints the key of a lock or leader and waits for a signal. Fails with `expired` if the lease ends before.
async fn hold(
    session: &Session,
    lease: &Lease,
    key: &[u8],
    signals: &mut Listener,
    expired: &str,
) -> Result<(), Failure> {
    print_key(session, lease.client(), key).await?;
    tokio::select! {
        () = signals.next() => Ok(()),
        () = lease.lost() => Err(error(expired)),
    }
}

/// Runs a command while the lock is held. Signals reach the command directly; the lock is released when it
/// ends.
async fn run_with(command: &[OsString], key: &[u8], revision: i64) -> Result<(), Failure> {
    let variables = vec![
        ("ETCD_LOCK_KEY", OsString::from_vec(key.to_vec())),
        ("ETCD_LOCK_REV", revision.to_string().into()),
    ];
    let status = process::run(command, variables).await.map_err(error)?;
    if status.success() {
        return Ok(());
    }
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX);
    Err(Failure::new(code, process::ending(status)))
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Elect {
    /// The name of the election, and the value that a candidate publishes as leader
    #[arg(value_names = ["NAME", "VALUE"])]
    words: Vec<OsString>,
    /// Print the leader and each change instead of becoming a candidate
    #[arg(short, long)]
    listen: bool,
}

impl Elect {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        match (self.words.as_slice(), self.listen) {
            ([name], true) => observe(&global.open().await?, name).await,
            ([name, value], false) => campaign(&global.open().await?, name, value).await,
            ([_], false) => Err(bad_arguments("no proposal argument but -l not set")),
            ([_, _], true) => Err(bad_arguments("proposal given but -l is set")),
            _ => {
                Err(bad_arguments("elect takes one election name argument and an optional proposal argument"))
            }
        }
    }
}

async fn observe(session: &Session, name: &OsStr) -> Result<(), Failure> {
    let mut signals = listen()?;
    // No time limit, because an election may have no leader for a long time.
    let client = session.client.with_timeout(Duration::MAX);
    let mut observer = Election::new(&client, name.as_bytes()).observe();
    loop {
        let leader = tokio::select! {
            leader = observer.next() => leader.map_err(refused)?,
            () = signals.next() => return Ok(()),
        };
        // The simple format prints no header.
        let header = match session.printer.format() {
            Format::Simple => None,
            _ => session.call(&RangeRequest { key: leader.key.clone(), ..Default::default() }).await?.header,
        };
        session.printer.print(&RangeResponse { header, kvs: vec![leader], ..Default::default() })?;
    }
}

async fn campaign(session: &Session, name: &OsStr, value: &OsStr) -> Result<(), Failure> {
    let mut signals = listen()?;
    let lease = unless(&mut signals, session.client.lease(SESSION_TTL)).await?;
    let result = lead(session, &lease, name, value.as_bytes(), &mut signals).await;
    // Ignored: without this call, the lease expires by itself.
    let _ = lease.revoke().await;
    result
}

/// Waits for the leadership, keeps it until a signal arrives, and resigns.
async fn lead(
    session: &Session,
    lease: &Lease,
    name: &OsStr,
    value: &[u8],
    signals: &mut Listener,
) -> Result<(), Failure> {
    let election = Election::new(&session.client, name.as_bytes());
    let leadership = unless(signals, election.campaign(lease, value)).await?;
    hold(session, lease, leadership.key(), signals, "elect: session expired").await?;
    leadership.resign().await.map_err(refused)
}

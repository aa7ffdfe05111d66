//! The `make-mirror` command: copies keys to another cluster and then replicates their changes.

use std::convert::Infallible;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use stanchion_api::url::split_scheme;
use stanchion_client::proto::{EventType, KeyValue, RequestOp, TxnRequest};
use stanchion_client::{Client, Code, Error, TlsSettings, op};
use stanchion_tls::Connector;

use crate::client::arguments::{bad_arguments, only};
use crate::client::global::{Global, credentials};
use crate::client::print::Printer;
use crate::client::remote::Refusal;
use crate::failure::{Failure, exit_code};
use crate::numbers;
use crate::operations::pages::Pages;
use crate::v2_records::{self, RESERVED, Replay};
use crate::v2_target::Target;

/// Maximum size of a write request in bytes, unless a single value is larger. Servers accept 1.5 MiB by
/// default.
const BATCH_BYTES: usize = 512 << 10;
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Args, Clone, Debug)]
pub(crate) struct MakeMirror {
    /// Endpoint of the destination cluster
    #[arg(value_name = "DESTINATION")]
    words: Vec<String>,
    /// Copy only keys that begin with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Replicate changes from this revision on, without copying existing keys
    #[arg(long, default_value = "0", value_parser = numbers::flag, hide_default_value = true)]
    rev: i64,
    /// Maximum number of changes per transaction
    #[arg(long, default_value = "128", value_parser = numbers::flag, value_name = "COUNT")]
    max_txn_ops: i64,
    /// Prefix in the destination cluster, which replaces --prefix
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PREFIX")]
    dest_prefix: OsString,
    /// Remove the prefix in the destination cluster
    #[arg(long)]
    no_dest_prefix: bool,
    /// File with the client certificate for the destination cluster
    #[arg(long, default_value = "", hide_default_value = true, value_name = "FILE")]
    dest_cert: OsString,
    /// File with the private key of this certificate
    #[arg(long, default_value = "", hide_default_value = true, value_name = "FILE")]
    dest_key: OsString,
    /// File with the CA certificates of the destination cluster
    #[arg(long, default_value = "", hide_default_value = true, value_name = "FILE")]
    dest_cacert: OsString,
    /// Connect without TLS to a destination without a scheme, which is the default.
    /// --dest-insecure-transport=false uses TLS
    #[arg(long, action = clap::ArgAction::Set, default_value = "true")]
    dest_insecure_transport: bool,
    /// User in the destination cluster, as NAME or NAME:PASSWORD
    #[arg(long, default_value = "", hide_default_value = true, value_name = "USER")]
    dest_user: String,
    /// Password of this user
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PASSWORD")]
    dest_password: String,
}

impl MakeMirror {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let destination = only(&self.words, "make-mirror takes one destination argument")?;
        if self.no_dest_prefix && !self.dest_prefix.is_empty() {
            return Err(bad_arguments(
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
            ));
        }
        let user = credentials(&self.dest_user, &self.dest_password, "", "Destination Password: ")?;
        let session = global.open().await?;
        let files = [&self.dest_cert, &self.dest_key, &self.dest_cacert];
        let has_tls = !self.dest_insecure_transport || files.iter().any(|file| !file.is_empty());
        let tls = has_tls.then(|| TlsSettings {
            cert_file: (&self.dest_cert).into(),
            key_file: (&self.dest_key).into(),
            trusted_ca_file: (&self.dest_cacert).into(),
            ..TlsSettings::default()
        });
        let target = session
            .limits
            .client(&[destination.to_owned()], tls.clone(), user.clone(), String::new())
            .await?;

        let prefix = self.prefix.as_bytes();
        let new_prefix = match (self.no_dest_prefix, self.dest_prefix.as_bytes()) {
            (true, _) => b"",
            (false, b"") => prefix,
            (false, new_prefix) => new_prefix,
        };
        let has_records = prefix == new_prefix && RESERVED.starts_with(prefix);
        let is_v2 = has_records && v2_records::are_reserved(&target).await.map_err(Refusal::new)?;
        let records = is_v2
            .then(|| v2_api(destination, tls, user))
            .transpose()
            .map_err(bad_arguments)?
            .map(Replay::new);
        let copied = Arc::new(AtomicU64::new(0));
        tokio::spawn(report(session.printer, copied.clone()));
        let batch_max = usize::try_from(self.max_txn_ops).unwrap_or_default().max(1);
        let batch = Batch { target, operations: Vec::new(), bytes: 0, batch_max, copied };
        let mut mirror =
            Mirror { source: session.client, prefix, new_prefix, revision: self.rev - 1, batch, records };
        Err(match mirror.run().await {
            Error::Compacted { .. } => {
                Failure::new(exit_code::ERROR, "etcdserver: mvcc: required revision has been compacted")
            }
            error => Refusal::new(error).into(),
        })
    }
}

/// Returns the v2 API of the destination.
fn v2_api(
    destination: &str,
    tls: Option<TlsSettings>,
    user: Option<(String, String)>,
) -> Result<Target, String> {
    let scheme = if tls.is_some() && split_scheme(destination).0.is_empty() { "https://" } else { "" };
    let connector = Connector::new(tls.unwrap_or_default()).map_err(|error| error.to_string())?;
    let user = user.map(|(name, password)| format!("{name}:{password}"));
    Target::new(&[format!("{scheme}{destination}")], connector, user.as_deref())
}

fn v2_failure(message: String) -> Error {
    Error::Refused { code: Code::Unknown, message }
}

/// Prints the number of copied keys at regular intervals.
async fn report(printer: Printer, copied: Arc<AtomicU64>) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        printer.say(&copied.load(Ordering::Relaxed).to_string())?;
    }
}

struct Mirror<'a> {
    source: Client,
    prefix: &'a [u8],
    new_prefix: &'a [u8],
    /// Revision of the initial copy. Replication starts with the next revision.
    revision: i64,
    batch: Batch,
    /// `None` unless the destination serves the v2 API and the prefix includes its records.
    records: Option<Replay>,
}

impl Mirror<'_> {
    /// Copies and replicates until an error occurs.
    async fn run(&mut self) -> Error {
        if self.revision <= 0
            && let Err(error) = self.copy_all().await
        {
            return error;
        }
        let Err(error) = self.follow().await;
        error
    }

    /// Returns the name of a key in the destination cluster.
    fn renamed(&self, key: &[u8]) -> Vec<u8> {
        [self.new_prefix, &key[self.prefix.len()..]].concat()
    }

    /// Copies a change with the next transaction. `previous` is the pair before it.
    async fn copy(
        &mut self,
        kv: &KeyValue,
        is_put: bool,
        previous: Option<&KeyValue>,
        bytes: usize,
    ) -> Result<(), Error> {
        if let Some(records) = &mut self.records
            && records.take(kv, is_put, previous).await.map_err(v2_failure)?
        {
            return Ok(());
        }
        let key = self.renamed(&kv.key);
        let operation: RequestOp =
            if is_put { op::put(key, kv.value.clone()).into() } else { op::delete(key).into() };
        self.batch.add(operation, bytes).await
    }

    /// Sends all changes that wait.
    async fn flush(&mut self) -> Result<(), Error> {
        self.batch.send().await?;
        match &mut self.records {
            Some(records) => records.finish().await.map_err(v2_failure),
            None => Ok(()),
        }
    }

    async fn copy_all(&mut self) -> Result<(), Error> {
        let source = self.source.clone();
        let mut pages = Pages::new(&source, self.prefix, 0);
        while let Some(page) = pages.next().await? {
            for kv in &page.pairs {
                self.copy(kv, true, None, kv.value.len()).await?;
            }
            self.flush().await?;
        }
        self.revision = pages.revision();
        Ok(())
    }

    /// Replicates changes. Changes of one revision stay in one transaction if the limit allows it.
    async fn follow(&mut self) -> Result<Infallible, Error> {
        let watch = self.source.watch(self.prefix).prefix().from_revision(self.revision + 1);
        let watch = if self.records.is_some() { watch.prev_kv() } else { watch };
        let mut watcher = watch.open().await?;
        loop {
            let mut revision = 0;
            for event in watcher.next().await?.events {
                let is_put = event.r#type() == EventType::Put;
                let Some(kv) = event.kv else { continue };
                if kv.mod_revision != revision {
                    self.flush().await?;
                    revision = kv.mod_revision;
                }
                self.copy(&kv, is_put, event.prev_kv.as_ref(), 0).await?;
            }
            self.flush().await?;
        }
    }
}

/// Writes for one transaction.
struct Batch {
    target: Client,
    operations: Vec<RequestOp>,
    bytes: usize,
    batch_max: usize,
    copied: Arc<AtomicU64>,
}

impl Batch {
    async fn add(&mut self, operation: impl Into<RequestOp>, bytes: usize) -> Result<(), Error> {
        if self.operations.len() >= self.batch_max || self.bytes + bytes > BATCH_BYTES {
            self.send().await?;
        }
        self.operations.push(operation.into());
        self.bytes += bytes;
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Error> {
        let success = std::mem::take(&mut self.operations);
        self.bytes = 0;
        if success.is_empty() {
            return Ok(());
        }
        let count = success.len() as u64;
        self.target.call(&TxnRequest { success, ..Default::default() }).await?;
        self.copied.fetch_add(count, Ordering::Relaxed);
        Ok(())
    }
}

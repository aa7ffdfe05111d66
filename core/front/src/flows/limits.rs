//! The limits file: its reload, and the checks of rates and sizes. Only a request's own member checks it, before the
//! proposal. All members therefore apply the same entries, also those that run etcd.

use std::collections::HashMap;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_member::flows::{FlowReport, PrefixSize, Usage};
use stanchion_member::refusal::{PREFIX_FULL, RpcError, TOO_MANY_REQUESTS};
use stanchion_member::{Caller, Reader};
use stanchion_sync::Mutex;

use super::rates::{Rate, Rates};
use super::rules::{Mode, Rules};
use super::sizes::{Claim, Size, pair_bytes};
use super::{CALL_BYTES, Flows, Requester, WAIT_MAX, micros};
use crate::Front;

/// Time between two reads of the file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of the file in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A limits file with valid content. Its clones share the last such content.
#[derive(Clone, Debug)]
pub struct LimitsFile {
    path: PathBuf,
    text: Arc<Mutex<String>>,
}

impl LimitsFile {
    /// Reads and checks the file.
    ///
    /// # Errors
    /// The path with the cause, and with the place of a mistake.
    pub fn read(path: &Path) -> Result<LimitsFile, String> {
        let checked = read(path).and_then(|text| Rules::parse(&text).map(|_| text));
        let text = checked.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(LimitsFile { path: path.to_owned(), text: Arc::new(Mutex::new(text)) })
    }
}

fn read(path: &Path) -> Result<String, String> {
    stanchion_text::read(path, FILE_BYTES_MAX).map_err(|error| error.to_string())
}

/// The rules in force, with the use of their limits.
pub(super) struct InForce {
    rules: Rules,
    rates: Mutex<Rates>,
    /// Each prefix with its limit in bytes.
    sizes: Vec<(Arc<Size>, u64)>,
}

impl InForce {
    pub(super) fn describe(&self, report: &mut FlowReport) {
        let size = |(size, limit): &(Arc<Size>, u64)| PrefixSize {
            prefix: size.prefix.clone(),
            bytes: size.bytes(),
            limit: *limit,
        };
        report.sizes = self.sizes.iter().map(size).collect();
        report.only_counts = self.rules.mode == Mode::Count;
    }
}

impl Front {
    /// Puts the limits of `file` in force, which reads its prefixes. The returned future follows the changes of the file.
    pub async fn limit_with(self: Arc<Self>, file: LimitsFile) -> impl Future<Output = ()> {
        let LimitsFile { path, text: valid } = file;
        let text = valid.lock().clone();
        let mut loaded = None;
        self.reload(&path, Ok(text), &mut loaded).await;
        async move {
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                let reading = path.clone();
                let Ok(text) = tokio::task::spawn_blocking(move || read(&reading)).await else { return };
                self.reload(&path, text, &mut loaded).await;
                if let Some(text) = &loaded {
                    valid.lock().clone_from(text);
                }
            }
        }
    }

    /// Takes the content of the file. `loaded` is the content in force. After an error, its limits remain.
    async fn reload(&self, path: &Path, text: Result<String, String>, loaded: &mut Option<String>) {
        let result = async {
            let store = self.backend.reader().map_err(|error| error.to_string())?;
            let present = self.flows.limits();
            let present = present.as_ref().map_or(&[][..], |limits| &limits.sizes);
            refresh(present, store).await?;
            let text = text?;
            if loaded.as_ref() == Some(&text) {
                return Ok(());
            }
            let rules = Rules::parse(&text)?;
            let size = |prefix: &str| {
                let known = present.iter().find(|(size, _)| size.prefix == prefix);
                known.map_or_else(|| Size::new(prefix), |(size, _)| size.clone())
            };
            let sizes: Vec<_> = rules.sizes().map(|(prefix, limit)| (size(prefix), limit)).collect();
            refresh(&sizes, store).await?;
            tracing::info!(file = %path.display(), mode = ?rules.mode, "limits are in force");
            *self.flows.limits.write() = Some(Arc::new(InForce { rules, rates: Mutex::default(), sizes }));
            self.flows.has_limits.store(true, Ordering::Release);
            *loaded = Some(text);
            Ok::<_, String>(())
        };
        let error =
            result.await.err().map(|error| format!("{}: {error}", path.display())).unwrap_or_default();
        self.metrics.clients.limits_file_invalid.set(i64::from(!error.is_empty()));
        if std::mem::replace(&mut *self.flows.limits_error.lock(), error.clone()) != error
            && !error.is_empty()
        {
            tracing::warn!(error, "the limits file is not loaded; the previous limits remain");
        }
    }
}

async fn refresh(sizes: &[(Arc<Size>, u64)], store: &dyn Reader) -> Result<(), String> {
    for (size, _) in sizes {
        size.refresh(store).await.map_err(|error| format!("{:?} cannot be read: {error}", size.prefix))?;
    }
    Ok(())
}

/// A request that waits for its client's rate. Dropping it before the end gives the rate back.
pub(crate) struct Delay<'a> {
    flows: &'a Flows,
    requester: &'a Requester,
    limits: Arc<InForce>,
    rate: Rate,
    bytes: usize,
    began: Duration,
    /// Zero after the wait.
    time: Duration,
}

impl Delay<'_> {
    pub(crate) async fn wait(mut self) {
        tokio::time::sleep(self.time).await;
        self.time = Duration::ZERO;
    }
}

impl Drop for Delay<'_> {
    fn drop(&mut self) {
        let (now, client) = (self.flows.now(), &self.requester.flow.client);
        let mut rates = self.limits.rates.lock();
        *rates.delayed_bytes(now, client) -= self.bytes;
        if !self.time.is_zero() {
            rates.refund(client, self.rate);
        }
        self.flows.count(
            &self.requester.flow,
            &Usage { waited_micros: micros(now - self.began), ..Usage::default() },
        );
    }
}

impl Flows {
    pub(super) fn limits(&self) -> Option<Arc<InForce>> {
        self.has_limits().then(|| self.limits.read().clone()).flatten()
    }

    pub(crate) fn has_limits(&self) -> bool {
        self.has_limits.load(Ordering::Acquire)
    }

    pub(crate) fn has_sizes(&self) -> bool {
        self.limits().is_some_and(|limits| !limits.sizes.is_empty())
    }

    /// Counts a request of `bytes` towards its client's rate. Returns its delay, if it has one.
    pub(crate) fn delay<'a>(
        &'a self,
        requester: &'a Requester,
        bytes: usize,
    ) -> Result<Option<Delay<'a>>, RpcError> {
        let Some(limits) = self.limits() else { return Ok(None) };
        let (now, client, bytes) = (self.now(), &requester.flow.client, bytes + CALL_BYTES);
        let Some(rate) = limits.rules.rate(client) else { return Ok(None) };
        let mut rates = limits.rates.lock();
        let time = rates.begin(now, client, rate);
        if time.is_zero() {
            return Ok(None);
        }
        self.note_limited(requester, "rate");
        if limits.rules.mode == Mode::Count {
            rates.refund(client, rate);
            return Ok(None);
        }
        if time > WAIT_MAX || *rates.delayed_bytes(now, client) > self.budget.waiting() / 4 {
            rates.refund(client, rate);
            return Err(self.refuse(requester, "rate", TOO_MANY_REQUESTS));
        }
        *rates.delayed_bytes(now, client) += bytes;
        drop(rates);
        Ok(Some(Delay { flows: self, requester, limits, rate, bytes, began: now, time }))
    }

    /// Counts the bytes of a request and its response towards its client's rate.
    pub(crate) fn charge(&self, requester: &Requester, bytes: u64) {
        if let Some(limits) = self.limits()
            && let Some(rate) = limits.rules.rate(&requester.flow.client)
        {
            // A client that is not delayed would collect a debt without end.
            let delay_max = if limits.rules.mode == Mode::Count { RELOAD_INTERVAL } else { Duration::MAX };
            limits.rates.lock().add_bytes(self.now(), &requester.flow.client, rate, bytes, delay_max);
        }
    }

    /// Takes space for the puts of `write` in all prefixes that have a limit.
    pub(crate) async fn claim(
        &self,
        requester: &Requester,
        write: &Request,
        store: &dyn Reader,
    ) -> Result<Vec<Claim>, RpcError> {
        let mut claims = Vec::new();
        let Some(limits) = self.limits() else { return Ok(claims) };
        for (size, limit) in &limits.sizes {
            let prefix = size.prefix.as_bytes();
            let bytes = growth(prefix, write, &|_| 0);
            if bytes == 0 {
                continue;
            }
            let mut claim = size.claim(bytes.cast_unsigned(), *limit).await;
            if claim.is_none() {
                // Another member may have confirmed a deletion, and a put may replace a value.
                if limits.rules.mode == Mode::Enforce {
                    store.read_barrier().await?;
                }
                let present = present_bytes(prefix, write, store).await?;
                let growth = growth(prefix, write, &|key| present[key]).max(0);
                claim = size.claim(growth.cast_unsigned(), if growth == 0 { u64::MAX } else { *limit }).await;
            }
            if claim.is_none() {
                self.note_limited(requester, "size");
                if limits.rules.mode == Mode::Enforce {
                    let message =
                        format!("{}: {:?} may have {limit} bytes", PREFIX_FULL.message, size.prefix);
                    return Err(self.refuse(
                        requester,
                        "size",
                        RpcError { message: message.into(), ..PREFIX_FULL },
                    ));
                }
            }
            claims.extend(claim);
        }
        Ok(claims)
    }

    fn note_limited(&self, requester: &Requester, limit: &str) {
        self.metrics.clients.limited.with_label_values(&[limit]).inc();
        self.count(&requester.flow, &Usage { limited: 1, ..Usage::default() });
    }
}

/// Returns the bytes by which a request can enlarge a prefix, if its keys have the `present` sizes. Of two branches, the one
/// that grows more counts.
fn growth(prefix: &[u8], request: &Request, present: &dyn Fn(&Bytes) -> i64) -> i64 {
    let branch = |ops: &[pb::RequestOp]| {
        ops.iter().flat_map(|op| &op.request).map(|request| growth(prefix, request, present)).sum::<i64>()
    };
    match request {
        Request::RequestPut(put) if put.key.starts_with(prefix) && !put.ignore_value => {
            (put.key.len() + put.value.len()) as i64 - present(&put.key)
        }
        Request::RequestTxn(txn) => branch(&txn.success).max(branch(&txn.failure)),
        _ => 0,
    }
}

/// Returns the size of each pair with this prefix that a request may replace, in bytes.
async fn present_bytes(
    prefix: &[u8],
    request: &Request,
    store: &dyn Reader,
) -> Result<HashMap<Bytes, i64>, RpcError> {
    let sizes = Mutex::new(HashMap::new());
    growth(prefix, request, &|key| *sizes.lock().entry(key.clone()).or_default());
    let mut sizes = std::mem::take(&mut *sizes.lock());
    for (key, bytes) in &mut sizes {
        let request = pb::RangeRequest { key: key.clone(), serializable: true, ..Default::default() };
        let pairs = store.range(Caller::Server, request).await?.decode()?.kvs;
        *bytes = pairs.iter().map(pair_bytes).sum::<u64>().cast_signed();
    }
    Ok(sizes)
}

//! Reads all keys of a range in parts, with the capacity that other clients do not need.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::mvccpb::KeyValue;
use stanchion_front::Pass;
use stanchion_member::Encoded;
use stanchion_member::refusal::RpcError;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::keys::{Question, after, encode};

/// Time after which a part ends. The page asks for the next one, so users see results early and can stop.
const PART: Duration = Duration::from_millis(200);
/// Pause after a read, as a multiple of its duration. All scans of a member together take at most a quarter of a core.
const PAUSE_FACTOR: u32 = 3;
/// Size of one read in bytes that the number of keys aims at.
const READ_BYTES: usize = 1 << 20;
/// Number of keys in the first read with values.
const READ_KEYS_FIRST: usize = 16;
/// Most keys in one read with values. It limits the size if large values follow small ones.
const READ_KEYS_MAX: usize = 1000;
/// Most keys in one read without values.
const READ_NAMES_MAX: usize = 4000;

/// Lets one read of all scans run at a time.
#[derive(Debug, Default)]
pub(crate) struct Pacer(Mutex<()>);

impl Pacer {
    /// Does a piece of work in its turn, and pauses after it.
    async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let _turn = self.0.lock().await;
        let began = Instant::now();
        let result = work.await;
        sleep(began.elapsed() * PAUSE_FACTOR).await;
        result
    }
}

/// One part of a scan.
pub(crate) struct Scan<'a> {
    pacer: &'a Pacer,
    pass: &'a mut Pass,
    /// The next read; `None` after the last key.
    request: Option<pb::RangeRequest>,
    began: Instant,
    /// Number of keys that this part has read, and of those behind them.
    read: usize,
    left: i64,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(pacer: &'a Pacer, pass: &'a mut Pass, question: &Question, values: bool) -> Scan<'a> {
        let request = pb::RangeRequest {
            key: question.start(),
            range_end: question.end(),
            limit: if values { READ_KEYS_FIRST } else { READ_KEYS_MAX } as i64,
            keys_only: !values,
            serializable: true,
            ..Default::default()
        };
        Scan { pacer, pass, request: Some(request), began: Instant::now(), read: 0, left: 0 }
    }

    /// Passes the pairs of the next read to `visit`. Returns `false` at the end of the part.
    pub(crate) async fn next(&mut self, visit: impl FnOnce(&[KeyValue])) -> Result<bool, RpcError> {
        let Some(request) = self.request.take() else { return Ok(false) };
        let reading = async { range(self.pass, &request).await.inspect(|found| visit(&found.kvs)) };
        let found = self.pacer.run(reading).await?;
        self.read += found.kvs.len();
        self.left = found.count - found.kvs.len() as i64;
        if let Some(last) = found.kvs.last().filter(|_| found.more) {
            let bytes: usize = found.kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
            let most = if request.keys_only { READ_NAMES_MAX } else { READ_KEYS_MAX };
            let limit = (READ_BYTES / (bytes / found.kvs.len() + 1)).clamp(1, most).min(2 * found.kvs.len());
            self.request = Some(pb::RangeRequest { key: after(&last.key), limit: limit as i64, ..request });
        }
        Ok(self.request.is_some() && self.began.elapsed() < PART)
    }

    /// Passes the pairs of single keys to `visit`, with their values and leases.
    pub(crate) async fn get(
        &mut self,
        keys: Vec<Bytes>,
        mut visit: impl FnMut(&KeyValue),
    ) -> Result<(), RpcError> {
        let reading = async {
            for key in keys {
                let request = pb::RangeRequest { key, serializable: true, ..Default::default() };
                range(self.pass, &request).await?.kvs.iter().for_each(&mut visit);
            }
            Ok(())
        };
        self.pacer.run(reading).await
    }

    /// Returns the answer with the results of the part under `name`, its progress, and the start of the next part.
    pub(crate) fn answer(self, name: &str, results: Vec<Value>) -> Value {
        let next = self.request.map(|request| encode(&request.key));
        json!({name: results, "read": self.read, "left": self.left, "next": next})
    }
}

/// Reads as the user's own call, with its permissions, limits and audit record.
async fn range(pass: &mut Pass, request: &pb::RangeRequest) -> Result<pb::RangeResponse, RpcError> {
    Encoded::from_bytes(pass.call("/etcdserverpb.KV/Range", request).await?).decode()
}

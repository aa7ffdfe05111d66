//! Space that keys and values need, by prefix.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_client::prefix_end;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, MemberHandle};

use crate::keys::{Question, child, encode};

/// Time after which an answer ends. The page asks for the next part, and users can stop it.
const TIME: Duration = Duration::from_millis(200);
/// Size of one read in bytes that the number of keys aims at.
const READ_BYTES: usize = 1 << 20;
/// Most keys in one read. It limits the size if large values follow small ones.
const READ_KEYS_MAX: usize = 1000;

/// Returns the number and size of keys for a part of the children.
pub(crate) async fn measure(
    member: &MemberHandle,
    caller: &Caller,
    question: Question,
) -> Result<Value, RpcError> {
    let mut next = Some(question.start());
    let prefix = question.prefix;
    let began = Instant::now();
    let mut sums: BTreeMap<Bytes, (u64, usize)> = BTreeMap::new();
    let range_end = prefix_end(&prefix);
    let mut limit = 16;
    while let Some(key) = next.take() {
        let request = pb::RangeRequest {
            key,
            range_end: range_end.clone(),
            limit: limit as i64,
            serializable: true,
            ..Default::default()
        };
        let found = member.range(caller.clone(), request).await?.decode()?;
        let mut read = 0;
        for pair in found.kvs.iter().filter(|pair| pair.key.starts_with(&prefix)) {
            let size = pair.key.len() + pair.value.len();
            read += size;
            let name = child(&prefix, &pair.key);
            match sums.last_entry() {
                // Keys are sorted, so most belong to the last child.
                Some(mut last) if last.key() == name => {
                    let (keys, bytes) = last.get_mut();
                    (*keys, *bytes) = (*keys + 1, *bytes + size);
                }
                _ => drop(sums.insert(pair.key.slice(..name.len()), (1, size))),
            }
        }
        if let Some(last) = found.kvs.last().filter(|_| found.more) {
            next = Some([&last.key[..], &[0]].concat().into());
            let average = read / found.kvs.len() + 1;
            limit = (READ_BYTES / average).clamp(1, READ_KEYS_MAX).min(2 * limit);
        }
        if began.elapsed() > TIME {
            break;
        }
    }
    let prefixes: Vec<Value> = sums
        .iter()
        .map(|(name, (keys, bytes))| json!({"name": encode(name), "keys": keys, "bytes": bytes}))
        .collect();
    Ok(json!({"prefixes": prefixes, "next": next.map(|key| encode(&key))}))
}

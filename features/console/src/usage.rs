//! Space that keys and values need, by prefix.

use bytes::Bytes;
use serde_json::{Value, json};
use stanchion_api::mvccpb::KeyValue;
use stanchion_front::Pass;
use stanchion_member::refusal::RpcError;

use crate::keys::{Question, child, encode};
use crate::scan::{Pacer, Scan};

/// Returns the number and size of keys for a part of the children, in the order of their names.
pub(crate) async fn measure(pacer: &Pacer, pass: &mut Pass, question: Question) -> Result<Value, RpcError> {
    let mut scan = Scan::new(pacer, pass, &question, true);
    let mut sums: Vec<(Bytes, u64, usize)> = Vec::new();
    let mut add = |pairs: &[KeyValue]| {
        for pair in pairs {
            let (name, size) = (child(&question.prefix, &pair.key), pair.key.len() + pair.value.len());
            match sums.last_mut() {
                Some((last, keys, bytes)) if last == name => (*keys, *bytes) = (*keys + 1, *bytes + size),
                // A slice would keep the values of the whole read in memory.
                _ => sums.push((Bytes::copy_from_slice(name), 1, size)),
            }
        }
    };
    while scan.next(&mut add).await? {}
    let sum =
        |(name, keys, bytes): &(Bytes, _, _)| json!({"name": encode(name), "keys": keys, "bytes": bytes});
    Ok(scan.answer("prefixes", sums.iter().map(sum).collect()))
}

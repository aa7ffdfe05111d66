//! The clients of locks and elections. Each has a key `NAME/LEASE` with the lease of that name.

use std::collections::HashSet;

use serde_json::{Value, json};
use stanchion_api::mvccpb::KeyValue;
use stanchion_front::Pass;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, MemberHandle};

use crate::keys::{Question, encode};
use crate::scan::{Pacer, Scan};

/// Most bytes of a candidate's value in the answer.
const VALUE_BYTES_MAX: usize = 200;

/// Returns the clients in a part of the keys. This needs no leader, and only the permission for these keys.
pub(crate) async fn list(
    member: &MemberHandle,
    pacer: &Pacer,
    pass: &mut Pass,
    question: Question,
) -> Result<Value, RpcError> {
    // A read without values has no leases. The ids only select the keys that are read as the user.
    let leases: HashSet<i64> = member.lease_ids(Caller::Server).await?.into_iter().collect();
    if leases.is_empty() {
        return Ok(json!({"clients": [], "read": 0, "left": 0, "next": null}));
    }
    let is_candidate = |pair: &&KeyValue| named_lease(&pair.key).is_some_and(|id| leases.contains(&id));
    let mut scan = Scan::new(pacer, pass, &question, false);
    let (mut clients, mut goes_on) = (Vec::new(), true);
    while goes_on {
        let mut candidates = Vec::new();
        let select = |pairs: &[KeyValue]| {
            candidates.extend(pairs.iter().filter(is_candidate).map(|pair| pair.key.clone()));
        };
        goes_on = scan.next(select).await?;
        let is_client = |pair: &KeyValue| named_lease(&pair.key) == Some(pair.lease);
        scan.get(candidates, |pair| clients.extend(is_client(pair).then(|| describe(pair)))).await?;
    }
    Ok(scan.answer("clients", clients))
}

fn describe(pair: &KeyValue) -> Value {
    json!({
        "key": encode(&pair.key),
        "lease": format!("{:x}", pair.lease),
        "revision": pair.create_revision,
        "value": encode(&pair.value[..pair.value.len().min(VALUE_BYTES_MAX)]),
    })
}

/// Returns the id of a lease in hexadecimal digits behind the last slash of a key.
fn named_lease(key: &[u8]) -> Option<i64> {
    let digits = str::from_utf8(&key[memchr::memrchr(b'/', key)? + 1..]).ok()?;
    u64::from_str_radix(digits, 16).ok().map(u64::cast_signed)
}

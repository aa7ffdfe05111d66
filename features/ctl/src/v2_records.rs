//! Records of the v2 API in keys that are copied to another cluster.
//!
//! Directories and TTLs of v2 are keys with a reserved prefix. They refer to revisions of their own cluster, and members
//! with `--enable-v2` refuse writes to them. [`Replay`] therefore sends the corresponding v2 requests.

use std::collections::HashMap;
use std::time::SystemTime;

use http::Method;
use prost::Message as _;
use prost::bytes::Bytes;
use stanchion_client::proto::{KeyValue, TxnRequest};
use stanchion_client::{Client, Error, Reason, compare, op};

use crate::output::complain;
use crate::v2_target::Target;

/// Prefix of all records.
pub(crate) const RESERVED: &[u8] = b".etcd-v2/";
/// Prefix of the record of a node. Its path follows.
pub(crate) const NODE: &[u8] = b".etcd-v2/node";
/// TTL in seconds for an expired node. Its removal or its next TTL is still to be copied.
const OVERDUE_TTL: u64 = 60;

/// Error codes of v2.
const NOT_FOUND: u16 = 100;
const NOT_A_FILE: u16 = 102;
const NOT_EMPTY: u16 = 108;

/// Asks whether a member refuses writes to records. The transaction has no effect, because its compare never holds.
pub(crate) async fn are_reserved(client: &Client) -> Result<bool, Error> {
    let compare = vec![compare::version(RESERVED, compare::Relation::Less, 0)];
    let request = TxnRequest { compare, success: vec![op::delete(RESERVED).into()], failure: Vec::new() };
    match client.call(&request).await {
        Ok(_) => Ok(false),
        Err(refused @ Error::Refused { .. }) => Ok(refused.reason() == Some(Reason::ReservedKeys)),
        Err(error) => Err(error),
    }
}

/// Finds the records that a cluster refuses, for commands that only write keys.
pub(crate) struct RecordFilter<'a> {
    client: &'a Client,
    /// `None` before the first record.
    are_reserved: Option<bool>,
}

impl RecordFilter<'_> {
    pub(crate) fn new(client: &Client) -> RecordFilter<'_> {
        RecordFilter { client, are_reserved: None }
    }

    /// Returns whether the command must not write `key`. The first such key causes a notice.
    pub(crate) async fn leaves_out(&mut self, key: &[u8]) -> Result<bool, Error> {
        if !key.starts_with(RESERVED) {
            return Ok(false);
        }
        if self.are_reserved.is_none() && *self.are_reserved.insert(are_reserved(self.client).await?) {
            complain(
                "keys with the prefix .etcd-v2/ are reserved and left out: the files of the v2 API are written, but not their \
                 TTLs and empty directories. A restore of a snapshot or a backup includes these",
            );
        }
        Ok(self.are_reserved == Some(true))
    }
}

/// The fields of a node's record that are valid in every cluster.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(bool, tag = "1")]
    pub(crate) dir: bool,
    /// Time of expiry in nanoseconds since 1970; 0 = never.
    #[prost(uint64, tag = "4")]
    pub(crate) expires: u64,
}

impl Record {
    pub(crate) fn of(kv: Option<&KeyValue>) -> Option<Record> {
        Record::decode(kv?.value.clone()).ok()
    }

    /// The parameter for the remaining time, or nothing if the node does not expire.
    fn ttl(self) -> String {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        match self.expires.div_ceil(1_000_000_000).checked_sub(now) {
            _ if self.expires == 0 => String::new(),
            Some(ttl @ 1..) => format!("&ttl={ttl}"),
            _ => format!("&ttl={OVERDUE_TTL}"),
        }
    }
}

/// Creates the directories and TTLs of copied records through the v2 API of the destination.
pub(crate) struct Replay {
    target: Target,
    /// Records of files with a TTL, with their revisions. A record counts only if its file has the same revision.
    expiring: HashMap<Bytes, (Record, i64)>,
    /// Keys with their revisions, and removed directories, since the last [`finish`](Self::finish).
    written: Vec<(Bytes, i64)>,
    removed: Vec<Bytes>,
}

impl Replay {
    pub(crate) fn new(target: Target) -> Replay {
        Replay { target, expiring: HashMap::new(), written: Vec::new(), removed: Vec::new() }
    }

    /// Takes a change of the source. `previous` is the pair before it. Returns whether the key is a record, which the
    /// caller must not copy. A directory is created at once, before its content.
    pub(crate) async fn take(
        &mut self,
        kv: &KeyValue,
        is_put: bool,
        previous: Option<&KeyValue>,
    ) -> Result<bool, String> {
        if !kv.key.starts_with(NODE) {
            self.written.extend(is_put.then(|| (kv.key.clone(), kv.mod_revision)));
            return Ok(kv.key.starts_with(RESERVED));
        }
        let path = kv.key.slice(NODE.len()..);
        match (Record::of(previous), Record::of(is_put.then_some(kv))) {
            // The root directory has a record after a POST.
            _ if path.len() <= 1 => {}
            (_, Some(new)) if !new.dir && new.expires != 0 => {
                self.expiring.insert(path, (new, kv.mod_revision));
            }
            (old, Some(new)) if new.dir && old != Some(new) => {
                let form = format!("dir=true{}", new.ttl());
                if self.send(Method::PUT, &path, &form, &[NOT_A_FILE]).await? == NOT_A_FILE {
                    self.send(Method::PUT, &path, &format!("{form}&prevExist=true"), &[]).await?;
                }
            }
            (Some(old), None) if old.dir => self.removed.push(path),
            _ => {}
        }
        Ok(true)
    }

    /// Sets the TTLs of files and removes directories. The caller must have copied all keys that it has passed.
    pub(crate) async fn finish(&mut self) -> Result<(), String> {
        for (path, written) in std::mem::take(&mut self.written) {
            let Some((record, revision)) = self.expiring.remove(&path) else { continue };
            // A directory that hides the file must not get its TTL.
            if revision == written && self.is_directory(&path).await? == Some(false) {
                let form = format!("refresh=true&prevExist=true{}", record.ttl());
                self.send(Method::PUT, &path, &form, &[NOT_FOUND]).await?;
            }
        }
        // Inner directories come first. Those with other keys of the destination stay.
        self.removed.sort();
        while let Some(path) = self.removed.pop() {
            if self.is_directory(&path).await? == Some(true) {
                self.send(Method::DELETE, &path, "dir=true", &[NOT_FOUND, NOT_EMPTY]).await?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the destination has no node at `path`.
    async fn is_directory(&self, path: &Bytes) -> Result<Option<bool>, String> {
        Ok(self.target.call(Method::GET, path, "quorum=true").await?.node.map(|node| node.is_directory))
    }

    /// Returns the error code of the answer. Reports it unless it is `expected`.
    async fn send(&self, method: Method, path: &Bytes, form: &str, expected: &[u16]) -> Result<u16, String> {
        let answer = self.target.call(method, path, form).await?;
        if answer.error_code != 0 && !expected.contains(&answer.error_code) {
            complain(&format!(
                "{}: the destination refuses {form}: {}",
                path.escape_ascii(),
                answer.reason()
            ));
        }
        Ok(answer.error_code)
    }
}

//! Names of the nodes that POST creates.
//!
//! A name is normally the next revision. A directory that was copied from another cluster can have higher names. New names
//! then keep the same distance from the revision as the last one, so they follow it and go on rising.

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::range_request::SortOrder;
use stanchion_member::refusal::RpcError;

use crate::path::Path;
use crate::record;
use crate::store::Store;

/// Number of digits of a name.
const DIGITS: usize = 20;
/// Maximum number of keys that are read at once.
const PAGE_KEYS_MAX: i64 = 4096;

/// Returns the name of a node that is created after `revision`. `lead` is the result of [`Store::lead`].
pub(crate) fn name(revision: i64, lead: u64) -> String {
    format!("{:0DIGITS$}", (revision.unsigned_abs() + 1).saturating_add(lead))
}

/// Returns the number in the first part of a relative path, if that has the form of a [`name`].
fn number(path: &[u8]) -> Option<u64> {
    let name = path.split(|byte| *byte == b'/').next().filter(|name| name.len() == DIGITS)?;
    std::str::from_utf8(name).ok()?.parse().ok()
}

impl Store {
    /// Returns by how much the last name in a directory was ahead of the revision at its creation. The result is 0 if no
    /// name is above `revision`.
    pub(crate) async fn lead(&self, directory: &Path, revision: i64) -> Result<u64, RpcError> {
        let mut last = None;
        // An empty directory has only a record.
        for (prefix, _) in [directory.inside(b""), record::inside(directory)] {
            last = last.max(self.last_name(&prefix, revision).await?);
        }
        Ok(last.map_or(0, |(number, created)| number - created.min(revision).unsigned_abs()))
    }

    /// Returns the highest name above `revision` that follows `prefix` in a key, and the create revision of that key.
    async fn last_name(&self, prefix: &[u8], revision: i64) -> Result<Option<(u64, i64)>, RpcError> {
        let key = |name: &str| Bytes::from([prefix, name.as_bytes()].concat());
        let mut request = pb::RangeRequest {
            key: key(&name(revision, 0)),
            // Each revision has less than 20 digits.
            range_end: key("1"),
            limit: 1,
            sort_order: SortOrder::Descend.into(),
            keys_only: true,
            serializable: true,
            ..Default::default()
        };
        loop {
            let page = self.ranges(vec![request.clone()]).await?.1.next().unwrap_or_default();
            let found =
                page.iter().find_map(|kv| Some((number(&kv.key[prefix.len()..])?, kv.create_revision)));
            match page.last().filter(|_| found.is_none()) {
                Some(lowest) => request.range_end = lowest.key.clone(),
                None => return Ok(found),
            }
            request.limit = (request.limit * 8).min(PAGE_KEYS_MAX);
        }
    }
}

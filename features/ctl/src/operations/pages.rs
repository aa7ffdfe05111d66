//! Reads all keys of a prefix at one revision, page by page.

use stanchion_client::proto::{KeyValue, ResponseHeader};
use stanchion_client::{Client, Error, Kv as _, prefix_end};

/// Target size of a page in bytes.
const PAGE_BYTES: usize = 1 << 20;
const FIRST_PAGE_KEYS: i64 = 64;
/// Maximum number of keys per page.
const PAGE_KEYS_MAX: i64 = 1000;

/// Iterator over the remaining pages of a key range.
pub(crate) struct Pages<'a> {
    client: &'a Client,
    /// First key of the next page; `None` after the last page.
    next: Option<Vec<u8>>,
    end: Vec<u8>,
    revision: i64,
    keys_only: bool,
    limit: i64,
}

/// One page of keys in ascending order.
pub(crate) struct Page {
    pub(crate) header: ResponseHeader,
    pub(crate) pairs: Vec<KeyValue>,
}

impl<'a> Pages<'a> {
    /// Reads all keys that begin with `prefix` at `revision`. If it is 0, all pages have the revision of the
    /// first page.
    pub(crate) fn new(client: &'a Client, prefix: &[u8], revision: i64) -> Pages<'a> {
        // Keys cannot be empty, so the smallest key is a zero byte.
        let first = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        Pages {
            client,
            next: Some(first),
            end: prefix_end(prefix).to_vec(),
            revision,
            keys_only: false,
            limit: FIRST_PAGE_KEYS,
        }
    }

    /// Reads keys without values.
    pub(crate) fn keys_only(mut self) -> Self {
        (self.keys_only, self.limit) = (true, PAGE_KEYS_MAX);
        self
    }

    /// Starts after `key`.
    pub(crate) fn after(mut self, key: &[u8]) -> Self {
        self.next = Some(successor(key));
        self
    }

    /// Returns the revision of all pages, or 0 before the first page.
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the next page, or `None` after the last one. The first page may be empty.
    pub(crate) async fn next(&mut self) -> Result<Option<Page>, Error> {
        let Some(first) = self.next.take() else { return Ok(None) };
        let mut get = self.client.get(first).range_end(self.end.clone());
        get = get.limit(self.limit).revision(self.revision);
        let answer = if self.keys_only { get.keys_only() } else { get }.await?;
        let header = answer.header.unwrap_or_default();
        if self.revision == 0 {
            self.revision = header.revision;
        }
        if answer.more {
            self.next = answer.kvs.last().map(|last| successor(&last.key));
        }
        if !self.keys_only {
            let bytes = answer.kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
            self.limit = next_limit(self.limit, answer.kvs.len(), bytes);
        }
        Ok(Some(Page { header, pairs: answer.kvs }))
    }
}

/// Returns the smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Returns the number of keys for a page of [`PAGE_BYTES`], assuming the average size of the last page.
fn next_limit(limit: i64, keys: usize, bytes: usize) -> i64 {
    let fitting = i64::try_from(PAGE_BYTES * keys / bytes.max(1)).unwrap_or(PAGE_KEYS_MAX);
    fitting.clamp(1, (limit * 2).min(PAGE_KEYS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_about_a_mebibyte() {
        assert_eq!(next_limit(64, 64, 64 * 100), 128, "small pairs: pages grow step by step");
        assert_eq!(next_limit(1000, 1000, 100_000), 1000);
        assert_eq!(next_limit(64, 64, 64 << 20), 1, "large pairs: one at a time");
        assert_eq!(next_limit(128, 128, 2 << 20), 64);
        assert_eq!(next_limit(64, 0, 0), 1);
    }
}

//! Finds the old keys that a TTL of the v2 API would have removed. A put would bring them back without it.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use stanchion_client::proto::KeyValue;
use stanchion_client::{Client, Error, Reason, prefix_end};

use super::{Past, refused};
use crate::failure::Failure;
use crate::operations::pages::Pages;
use crate::v2_records::{NODE, Record};

/// The nodes with a TTL, by their paths.
#[derive(Debug, Default)]
pub(super) struct Expiring {
    /// Files, each with the revision of its record.
    files: HashMap<Bytes, i64>,
    directories: HashSet<Bytes>,
}

impl Expiring {
    /// Reads the old records of the nodes below `prefix` and of their parents. A directory that still has a TTL is left out.
    pub(super) async fn read(client: &Client, past: &Past<'_>, prefix: &[u8]) -> Result<Expiring, Failure> {
        let top = prefix.iter().skip(1).position(|byte| *byte == b'/').map_or(prefix, |end| &prefix[..=end]);
        let (records, mut all) = ([NODE, top].concat(), Expiring::default());
        let mut add = |pair: &KeyValue| match Record::of(Some(pair)).filter(|record| record.expires != 0) {
            Some(Record { dir: true, .. }) => _ = all.directories.insert(pair.key.slice(NODE.len()..)),
            Some(_) => _ = all.files.insert(pair.key.slice(NODE.len()..), pair.mod_revision),
            None => {}
        };
        match past {
            Past::Cluster(pages) => {
                each(Pages::new(client, &records, pages.revision()), add).await.map_err(refused)?
            }
            Past::Archive(state) => {
                let mut next = Some(records.clone());
                while let Some(page) = state.page(&mut next, &prefix_end(&records[..]))? {
                    page.iter().for_each(&mut add);
                }
            }
        }
        if !all.directories.is_empty() {
            let remove = |pair: &KeyValue| {
                if Record::of(Some(pair)).is_some_and(|record| record.dir && record.expires != 0) {
                    all.directories.remove(&pair.key[NODE.len()..]);
                }
            };
            each(Pages::new(client, &records, 0), remove).await.map_err(refused)?;
        }
        Ok(all)
    }

    /// Whether an old pair had a TTL, or was in a directory with one.
    pub(super) fn has(&self, old: &KeyValue) -> bool {
        let mut parents = (1..old.key.len()).filter(|end| old.key[*end] == b'/').map(|end| &old.key[..end]);
        // The record of a file counts only if it has the revision of the file.
        self.files.get(&old.key) == Some(&old.mod_revision)
            || parents.any(|parent| self.directories.contains(parent))
    }
}

/// Passes on all records. A user who may not read them finds none, as in a cluster without the v2 API.
async fn each(mut pages: Pages<'_>, mut take: impl FnMut(&KeyValue)) -> Result<(), Error> {
    loop {
        match pages.next().await {
            Ok(Some(page)) => page.pairs.iter().for_each(&mut take),
            Err(error) if error.reason() != Some(Reason::PermissionDenied) => return Err(error),
            _ => return Ok(()),
        }
    }
}

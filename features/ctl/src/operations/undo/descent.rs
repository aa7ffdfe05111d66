//! Checks that an archive has the data of the cluster, by comparing its last state with the cluster's keys.
//!
//! Cluster ids prove nothing: a cluster that starts empty with its old flags has its old id.

use stanchion_client::{Client, Kv as _, Reason, prefix_end};

use super::archive::State;
use super::history::is_compacted;
use super::refused;
use crate::failure::Failure;

/// Number of pairs that are compared in each range.
const PAIRS: u8 = 16;

/// Result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    /// The cluster has compacted the state, and no key contradicts it. Two clusters can begin with the same writes.
    Unknown,
    Same,
    Differs,
}

/// Compares the first keys, the first ones below `prefix`, and those of the state's last write, as far as the user may read them.
pub(super) async fn compare(client: &Client, state: &State, prefix: &[u8]) -> Result<Match, Failure> {
    let mut ranges = vec![(vec![0], vec![0])];
    ranges.extend((!prefix.is_empty()).then(|| (prefix.to_vec(), prefix_end(prefix).to_vec())));
    ranges.extend(state.last_keys(PAIRS.into())?.into_iter().map(|key| (key, Vec::new())));
    // The state before the first write is that of every cluster.
    let mut found = if state.revision == 1 { Match::Same } else { Match::Unknown };
    for (first, end) in ranges {
        let read = |revision| {
            client.get(first.clone()).range_end(end.clone()).limit(PAIRS.into()).revision(revision)
        };
        match read(state.revision).await {
            Ok(then) if then.kvs == state.pairs(&first, &end, PAIRS.into())?.0 => found = Match::Same,
            Ok(_) => return Ok(Match::Differs),
            Err(error) if error.reason() == Some(Reason::FutureRevision) => return Ok(Match::Differs),
            Err(error) if error.reason() == Some(Reason::PermissionDenied) => {}
            Err(error) if is_compacted(&error) => {
                let present = read(0).await.map_err(refused)?.kvs;
                for pair in present.iter().filter(|pair| pair.create_revision <= state.revision) {
                    found = found.max(match state.pairs(&pair.key, &[], 1)?.0.first() {
                        Some(old) if old == pair => Match::Unknown,
                        Some(old)
                            if old.create_revision == pair.create_revision
                                && pair.mod_revision > state.revision =>
                        {
                            Match::Unknown
                        }
                        _ => return Ok(Match::Differs),
                    });
                }
            }
            Err(error) => return Err(refused(error)),
        }
    }
    Ok(found)
}

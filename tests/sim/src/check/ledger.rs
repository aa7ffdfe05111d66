//! Committed history of the cluster: every log entry once, with its expected result.
//!
//! The first member that applies an entry adds it to the ledger. All other members must apply the same entry
//! at this index with the same result. The result must also match the model.

use std::collections::BTreeMap;

use prost::Message as _;
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_api::{etcdserverpb as pb, membershippb};
use stanchion_mvcc::{KvHash, RangeOptions};
use stanchion_raft::{Entry, EntryType};
use stanchion_replica::apply::{Applier, ApplyError, Effect, Reply};

use super::{Access, Check, Model, hold};
use crate::random::mix;

/// Part of the message about a store that reports an error, and no wrong data.
pub(crate) const UNREADABLE: &str = "cannot read its store";

/// One committed entry.
#[derive(Debug)]
struct Agreed {
    term: u64,
    digest: u64,
    /// Result that every member must return. `None` until the first member applies an entry whose result the
    /// model does not predict.
    result: Option<Result<Reply, ApplyError>>,
    /// Store revision after the entry.
    revision: i64,
    /// Compact revision after the entry.
    compact_revision: i64,
}

/// Committed history of the cluster.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Committed entries by index; the first index is 1.
    agreed: Vec<Agreed>,
    /// Model state after the last entry.
    pub model: Model,
    /// Log index of each request ID.
    ids: BTreeMap<u64, u64>,
    /// Store hashes by revision and compact revision, with the first member that reported each.
    hashes: BTreeMap<(i64, i64), (u32, u64)>,
    least_ttl: i64,
    /// Users and permissions after each entry that changed them, by log index.
    access: BTreeMap<u64, Access>,
}

fn behind(access: &BTreeMap<u64, Access>, index: u64) -> &Access {
    access.range(..=index).next_back().expect("there are some before the first entry").1
}

fn digest(entry: &Entry) -> u64 {
    let chunk = |hash: u64, bytes: &[u8]| {
        let mut word = [0; 8];
        word[..bytes.len()].copy_from_slice(bytes);
        mix(hash ^ u64::from_le_bytes(word))
    };
    entry.data.chunks(8).fold(mix(entry.data.len() as u64 ^ (entry.entry_type as u64) << 60), chunk)
}

impl Ledger {
    /// Creates an empty history. The cluster's minimum lease TTL is `least_ttl` seconds.
    #[must_use]
    pub fn new(least_ttl: i64) -> Ledger {
        Ledger { least_ttl, access: BTreeMap::from([(0, Access::default())]), ..Ledger::default() }
    }

    /// Begins the history with a restored snapshot: the result of `puts`, at entry `index` of the first term.
    pub fn restore(&mut self, puts: &[pb::PutRequest], index: u64) {
        for put in puts {
            self.model.put(put).expect("the put has no lease");
        }
        let (revision, compact_revision) = (self.model.revision, self.model.compact_revision);
        self.agreed = (0..index)
            .map(|_| Agreed { term: 1, digest: 0, result: None, revision, compact_revision })
            .collect();
    }

    /// Returns users and permissions after the entry at `index`.
    #[must_use]
    pub fn access_at(&self, index: u64) -> &Access {
        behind(&self.access, index)
    }

    /// Returns users and permissions after the last entry.
    #[must_use]
    pub fn access(&self) -> &Access {
        self.access_at(u64::MAX)
    }

    /// Returns the index of the last entry.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.agreed.len() as u64
    }

    /// Returns the term of the last entry.
    #[must_use]
    pub fn last_term(&self) -> u64 {
        self.agreed.last().map_or(0, |agreed| agreed.term)
    }

    /// Returns the log index of a request, or `None` if it is not committed.
    #[must_use]
    pub fn index_of(&self, id: u64) -> Option<u64> {
        self.ids.get(&id).copied()
    }

    /// Checks an entry that a member is about to apply.
    ///
    /// # Errors
    /// Another entry is committed at this index, or earlier entries are missing.
    pub fn commit(&mut self, member: u64, entry: &Entry) -> Check {
        let (index, digest) = (entry.index, digest(entry));
        if let Some(agreed) = self.agreed.get(index.wrapping_sub(1) as usize) {
            hold!(
                agreed.term == entry.term && agreed.digest == digest,
                "member {member:x} commits entry {index} of term {}, another one of term {} was committed there",
                entry.term,
                agreed.term
            );
            return Ok(());
        }
        let last = self.last_index();
        hold!(
            index == last + 1,
            "member {member:x} applies entry {index}, but the last agreed one is {last}"
        );
        let term_before = self.last_term();
        hold!(
            term_before <= entry.term,
            "entry {index} has term {}, the one before {term_before}",
            entry.term
        );
        let result = self.apply(member, entry)?;
        let (revision, compact_revision) = (self.model.revision, self.model.compact_revision);
        self.agreed.push(Agreed { term: entry.term, digest, result, revision, compact_revision });
        Ok(())
    }

    /// Applies a new entry to the model and returns the expected result.
    fn apply(&mut self, member: u64, entry: &Entry) -> Result<Option<Result<Reply, ApplyError>>, String> {
        if entry.entry_type != EntryType::Normal || entry.data.is_empty() {
            return Ok(None);
        }
        let index = entry.index;
        let unreadable =
            |what: &dyn std::fmt::Display| format!("entry {index} of {member:x} is damaged: {what}");
        let request = RaftRequest::parse(entry.data.clone()).map_err(|e| unreadable(&e))?;
        let id = request.id();
        if let Some(before) = self.ids.insert(id, index) {
            return Err(format!("request {id:x} is committed twice, at {before} and {index}"));
        }
        let Some((kind, bytes)) = request.request else { return Err(unreadable(&"no request")) };
        let header = request.header.unwrap_or_default();
        let who = (header.username.as_str(), header.auth_revision);
        if Access::is_changed_by(kind) {
            let mut access = self.access().clone();
            access.change(who, kind, bytes).map_err(|e| unreadable(&e))?;
            self.access.insert(index, access);
            return Ok(None);
        }
        let access = behind(&self.access, index);
        let model = &mut self.model;
        macro_rules! decoded {
            ($message:ty) => {
                <$message>::decode(bytes.clone()).map_err(|e| unreadable(&e))?
            };
        }
        Ok(Some(match kind {
            RequestKind::Put => {
                let put = decoded!(pb::PutRequest);
                let allowed = access.put(who, &put).map_err(ApplyError::Auth);
                model.check_space().and(allowed).and_then(|()| model.put(&put))
            }
            RequestKind::DeleteRange => {
                let delete = decoded!(pb::DeleteRangeRequest);
                access.delete(who, &delete).map_err(ApplyError::Auth).and_then(|()| model.delete(&delete))
            }
            RequestKind::Txn => {
                let txn = decoded!(pb::TxnRequest);
                let allowed = access.txn(who, &txn).map_err(ApplyError::Auth);
                model.check_txn_space(&txn).and(allowed).and_then(|()| model.txn(&txn))
            }
            RequestKind::Compaction => model.compact(&decoded!(pb::CompactionRequest)),
            RequestKind::LeaseGrant => model.grant(&decoded!(pb::LeaseGrantRequest), self.least_ttl),
            RequestKind::LeaseRevoke => model.revoke(&decoded!(pb::LeaseRevokeRequest)),
            RequestKind::LeaseCheckpoint => model.checkpoint(&decoded!(pb::LeaseCheckpointRequest)),
            RequestKind::Alarm => {
                model.alarm(&decoded!(pb::AlarmRequest));
                return Ok(None);
            }
            RequestKind::ClusterVersionSet => {
                let version = decoded!(membershippb::ClusterVersionSetRequest).ver;
                model.cluster_version = Some(version);
                return Ok(None);
            }
            _ => return Ok(None),
        }))
    }

    /// Checks the result of an entry that a member applied.
    ///
    /// # Errors
    /// The result differs from the model or from other members.
    pub fn applied(&mut self, member: u64, entry: &Entry, effect: &Effect) -> Check {
        let index = entry.index;
        if effect.raise_no_space {
            // The entry took effect on the cluster. Only this member's database file exceeds its quota.
            hold!(
                effect.result == Err(ApplyError::NoSpace),
                "member {member:x} is over its quota at entry {index}, but answers {:?}",
                effect.result
            );
            return Ok(());
        }
        let Some(agreed) = self.agreed.get_mut(index.wrapping_sub(1) as usize) else {
            return Err(format!("member {member:x} applies entry {index}, which nobody agreed on"));
        };
        match &agreed.result {
            Some(expected) => hold!(
                *expected == effect.result,
                "member {member:x} answers entry {index} with {:?}, expected {expected:?}",
                effect.result
            ),
            None => agreed.result = Some(effect.result.clone()),
        }
        Ok(())
    }

    /// Compares the complete state of a member with the committed history up to its applied index.
    ///
    /// # Errors
    /// The first difference.
    pub fn check_state(&mut self, member: u64, applier: &Applier) -> Check {
        let index = applier.applied().index;
        let store = applier.store();
        if index == 0 {
            hold!(
                store.revision() == 1,
                "member {member:x} has applied nothing, but is at {}",
                store.revision()
            );
            return Ok(());
        }
        let Some(agreed) = self.agreed.get(index as usize - 1) else {
            return Err(format!("member {member:x} has applied {index}, which nobody agreed on"));
        };
        hold!(
            agreed.term == applier.applied().term,
            "member {member:x} has applied entry {index} of term {}, agreed was term {}",
            applier.applied().term,
            agreed.term
        );
        let (revision, compacted) = (store.revision(), store.compact_revision());
        hold!(
            revision == agreed.revision && compacted == agreed.compact_revision,
            "member {member:x} is at revision {revision} (compacted {compacted}) behind entry {index}, expected {} ({})",
            agreed.revision,
            agreed.compact_revision
        );
        self.check_pairs(member, applier)?;
        self.access_at(index).check_state(member, applier.auth())?;
        if index == self.last_index() {
            self.check_rest(member, applier)?;
        }
        Ok(())
    }

    /// Compares leases with their keys, alarms and the cluster version with the model after the last entry.
    fn check_rest(&self, member: u64, applier: &Applier) -> Check {
        let model = &self.model;
        let held: Vec<(i64, i64, i64)> = applier
            .lessor()
            .stored()
            .iter()
            .map(|lease| (lease.id, lease.ttl_seconds, lease.remaining_seconds))
            .collect();
        let rest = |id: &i64| model.rests.get(id).copied().unwrap_or(0);
        let expected: Vec<(i64, i64, i64)> =
            model.leases.iter().map(|(id, ttl)| (*id, *ttl, rest(id))).collect();
        hold!(
            held == expected,
            "member {member:x} holds leases {held:x?} (id, TTL, rest), expected {expected:x?}"
        );
        for lease in model.leases.keys().copied() {
            let keys: Vec<&[u8]> = applier.lessor().keys(lease).collect();
            let expected = model.keys_of(lease);
            hold!(keys == expected, "member {member:x}: lease {lease:x} has keys {keys:?}, not {expected:?}");
        }
        let full: Vec<u64> = applier.alarms().map(|alarm| alarm.member_id).collect();
        let expected: Vec<u64> = model.full.iter().copied().collect();
        hold!(full == expected, "member {member:x} knows alarms of {full:x?}, expected {expected:x?}");
        let version = applier.cluster_version();
        hold!(
            version == model.cluster_version.as_deref(),
            "member {member:x} calls the cluster's version {version:?}, expected {:?}",
            model.cluster_version
        );
        Ok(())
    }

    /// Compares all key-value pairs with the model at the store's revision.
    fn check_pairs(&self, member: u64, applier: &Applier) -> Check {
        let image = applier.store().read();
        let revision = image.revision();
        let result = image.range(stanchion_mvcc::KeyRange::ALL, &RangeOptions::default());
        let rows = result.map_err(|e| format!("member {member:x} {UNREADABLE}: {e}"))?.rows;
        let pairs: Result<Vec<_>, _> = rows.iter().map(stanchion_api::mvccpb::KeyValue::decode).collect();
        let pairs = pairs.map_err(|e| format!("member {member:x} holds a damaged pair: {e}"))?;
        let expected = self.model.range_at(b"", &[0], revision);
        if let Some((found, expected)) =
            pairs.iter().zip(&expected).find(|(found, expected)| found != expected)
        {
            return Err(format!(
                "member {member:x} holds {found:?} at revision {revision}, not {expected:?}"
            ));
        }
        hold!(
            pairs.len() == expected.len(),
            "member {member:x} holds {} pairs at revision {revision}, not {}",
            pairs.len(),
            expected.len()
        );
        Ok(())
    }

    /// Compares a member's KV hash with other members' hashes at the same revision and compact revision.
    ///
    /// # Errors
    /// Another member reported a different hash.
    pub fn check_hash(&mut self, member: u64, hash: KvHash) -> Check {
        let place = (hash.revision, hash.compact_revision);
        let (known, whose) = *self.hashes.entry(place).or_insert((hash.hash, member));
        hold!(
            known == hash.hash,
            "member {member:x} hashes revision {} (compacted {}) to {:08x}, member {whose:x} to {known:08x}",
            hash.revision,
            hash.compact_revision,
            hash.hash
        );
        Ok(())
    }
}

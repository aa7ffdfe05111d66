//! Digests of the applied state without its keys. Members compare them at the same index of the log.
//!
//! Members of different releases compare digests, so their contents and their hashes must not change. They leave out values
//! that may differ between sound members: password hashes, which etcd 3.4 computes on each member, and the remaining times of leases.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

use crate::apply::Applier;

/// Number of changes that a member remembers. They must cover two round trips to a peer.
const CHANGES_MAX: usize = 8192;
/// Shorter times to live count as equal. Each member raises them to a minimum that depends on its election timeout.
const TTL_SECONDS_MIN: i64 = 75;

/// The state of a member after one entry of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// Index of the entry.
    pub index: u64,
    /// The revision of the store.
    pub revision: i64,
    /// Hash of the ids and the times to live of all leases.
    pub leases: u64,
    /// Hash of the users, the roles, and whether access control is enabled.
    pub access: u64,
    /// The revision of users and roles while access control is enabled. A member refuses the writes of one with a lower revision.
    pub auth_revision: Option<u64>,
    /// Hash of the ids of the members, and of the alarms.
    pub members: u64,
    /// See [`Store::is_verified`](stanchion_mvcc::Store::is_verified).
    pub is_verified: bool,
    /// Whether the member refuses all keys. Its driver sets this for a peer.
    #[serde(default)]
    pub refuses_keys: bool,
}

impl Digest {
    /// The form on the peer port.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a digest has a JSON form")
    }

    /// Reads [`to_json`](Self::to_json).
    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Option<Digest> {
        serde_json::from_slice(bytes).ok()
    }
}

/// The term of one lease in the sum [`Digest::leases`].
pub(crate) fn lease_hash(id: i64, ttl_seconds: i64) -> u64 {
    let mix = |n: u64| (n ^ n >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(mix(mix(id.cast_unsigned()) ^ ttl_seconds.max(TTL_SECONDS_MIN).cast_unsigned()))
}

/// The parts of a digest that change often, from an index on.
#[derive(Clone, Copy, Debug)]
struct Change {
    index: u64,
    /// The revision minus the index. A run of puts does not change it.
    offset: i64,
    leases: u64,
}

/// The recent digests of a member. They reach back at most to the last change of users, roles, members or alarms.
#[derive(Debug)]
pub(super) struct Digests {
    changes: VecDeque<Change>,
    /// [`Applier::settings_changed`] at all of these changes.
    settings: u64,
}

impl Digests {
    pub(super) fn new(applier: &Applier) -> Digests {
        let mut digests = Digests { changes: VecDeque::new(), settings: applier.settings_changed() };
        digests.note(applier);
        digests
    }

    /// Takes the state after an entry.
    pub(super) fn note(&mut self, applier: &Applier) {
        if std::mem::replace(&mut self.settings, applier.settings_changed()) != self.settings {
            self.changes.clear();
        }
        let index = applier.applied().index;
        let (offset, leases) = (applier.store().revision().wrapping_sub_unsigned(index), applier.lease_sum());
        if self.changes.back().is_none_or(|last| (last.offset, last.leases) != (offset, leases)) {
            if self.changes.len() == CHANGES_MAX {
                self.changes.pop_front();
            }
            self.changes.push_back(Change { index, offset, leases });
        }
    }

    /// The digest after the entry `index`; `None` if that is too old, or not applied yet.
    pub(super) fn at(&self, applier: &Applier, index: u64) -> Option<Digest> {
        let later = self.changes.partition_point(|change| change.index <= index);
        let change = self.changes.get(later.checked_sub(1)?).filter(|_| index <= applier.applied().index)?;
        Some(Digest {
            index,
            revision: change.offset.wrapping_add_unsigned(index),
            leases: change.leases,
            access: access_hash(applier),
            auth_revision: applier.auth().is_enabled().then(|| applier.auth().revision()),
            members: members_hash(applier),
            is_verified: applier.store().is_verified(),
            refuses_keys: false,
        })
    }
}

fn access_hash(applier: &Applier) -> u64 {
    let (auth, mut hasher) = (applier.auth(), Hasher::default());
    hasher.number(u64::from(auth.is_enabled()));
    hasher.number(auth.users().count() as u64);
    for user in auth.users() {
        hasher.bytes(user.name.as_bytes());
        hasher.number(u64::from(user.no_password == Some(true)));
        hasher.number(user.roles.len() as u64);
        user.roles.iter().for_each(|role| hasher.bytes(role.as_bytes()));
    }
    for role in auth.roles() {
        // etcd leaves the order of permissions with the same key open.
        let mut permissions: Vec<_> =
            role.permissions.iter().map(|it| (&it.key, &it.range_end, i32::from(it.kind))).collect();
        permissions.sort_unstable();
        hasher.bytes(role.name.as_bytes());
        hasher.number(permissions.len() as u64);
        for (key, range_end, kind) in permissions {
            hasher.bytes(key);
            hasher.bytes(range_end);
            hasher.number(kind.cast_unsigned().into());
        }
    }
    hasher.finish()
}

fn members_hash(applier: &Applier) -> u64 {
    let mut hasher = Hasher::default();
    hasher.number(applier.cluster().members().count() as u64);
    applier.cluster().members().for_each(|member| hasher.number(member.id));
    for alarm in applier.alarms() {
        hasher.number(alarm.member_id);
        hasher.number(alarm.alarm.cast_unsigned().into());
    }
    hasher.finish()
}

#[derive(Default)]
struct Hasher(Sha1);

impl Hasher {
    fn number(&mut self, number: u64) {
        self.0.update(number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.update(bytes);
    }

    fn finish(self) -> u64 {
        u64::from_le_bytes(*self.0.finalize().first_chunk().expect("SHA-1 has 20 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use stanchion_api::etcdserverpb as pb;
    use stanchion_api::raft_request::{RequestKind, wrap};
    use stanchion_disk::SimDisk;
    use stanchion_mvcc::{Store, StoreOptions};

    use super::*;
    use crate::apply::Config;

    fn open(disk: &SimDisk) -> (Applier, Digests) {
        let opened = Store::open(Arc::new(disk.clone()), Path::new("db"), &StoreOptions::default());
        let (store, recovered) = opened.unwrap();
        let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
        let applier = Applier::open(config, Arc::new(store), &recovered).unwrap();
        let digests = Digests::new(&applier);
        (applier, digests)
    }

    fn apply(member: &mut (Applier, Digests), kind: RequestKind, request: &impl prost::Message) -> Digest {
        let (applier, digests) = member;
        let index = applier.applied().index + 1;
        let data = wrap(&pb::RequestHeader::default(), kind, &request.encode_to_vec());
        assert!(applier.apply(0, index, 1, data).unwrap().unwrap().result.is_ok());
        digests.note(applier);
        digests.at(applier, index).unwrap()
    }

    #[test]
    fn earlier_digests_stay_available_until_the_settings_change() {
        let disk = SimDisk::new(1);
        let member = &mut open(&disk);
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        let all = [
            apply(member, RequestKind::Put, &put),
            apply(member, RequestKind::Put, &put),
            apply(member, RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id: 1, ttl: 100 }),
            apply(member, RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id: 2, ttl: 100 }),
            apply(member, RequestKind::LeaseRevoke, &pb::LeaseRevokeRequest { id: 2 }),
            apply(member, RequestKind::Put, &put),
        ];
        assert_eq!(all.map(|digest| digest.revision), [2, 3, 3, 3, 3, 4]);
        let (one, two) = (lease_hash(1, 100), lease_hash(2, 100));
        assert_eq!(all.map(|digest| digest.leases), [0, 0, one, one.wrapping_add(two), one, one]);
        assert_eq!(all.map(|digest| member.1.at(&member.0, digest.index)), all.map(Some));
        assert_eq!(member.1.at(&member.0, 7), None);

        let last = apply(member, RequestKind::AuthRoleAdd, &pb::AuthRoleAddRequest { name: "r".into() });
        assert_ne!(last.access, all[5].access);
        assert_eq!(member.1.at(&member.0, 6), None);

        member.0.store().commit().unwrap();
        let (applier, digests) = open(&disk.fork(0).unwrap());
        assert_eq!(digests.at(&applier, 7), Some(last), "a restart keeps the digest");
    }

    #[test]
    fn members_with_different_election_timeouts_agree_about_a_short_lease() {
        assert_eq!(lease_hash(7, 2), lease_hash(7, 8));
        assert_ne!(lease_hash(7, 3600), lease_hash(7, 3601));
    }
}

//! Loads the applied state at start, and converts stored records.

use std::sync::Arc;

use stanchion_auth::AuthStore;
use stanchion_lease::{Lessor, Stored};
use stanchion_mvcc::schema::{self, ConfStateRecord, LeaseRecord, ReadRecords};
use stanchion_mvcc::{Recovered, Store};

use super::auth::stored_auth;
use super::{Applier, Config, Fatal};
use crate::member::lease_hash;
use crate::membership::Cluster;

impl Applier {
    /// Loads leases, alarms, users, members and versions from an open store. A key whose lease does not exist
    /// is kept without a lease.
    ///
    /// # Errors
    /// [`Fatal::Load`] for unreadable records.
    pub fn open(config: Config, store: Arc<Store>, recovered: &Recovered) -> Result<Applier, Fatal> {
        let from = store.read();
        let mut auth = stored_auth(&from)?;
        let leases = schema::leases(&from).map_err(unreadable)?;
        let lease_sum = leases.iter().map(|lease| lease_hash(lease.id, lease.ttl)).fold(0, u64::wrapping_add);
        let mut lessor =
            Lessor::recover(config.lease.clone(), leases.into_iter().map(stored_lease)).map_err(load)?;
        let mut has_orphans = false;
        for attached in &recovered.lease_keys {
            if lessor.contains(attached.lease) {
                lessor.attach(attached.lease, &attached.key).map_err(load)?;
            } else {
                has_orphans = true;
            }
        }
        let cluster = stored_cluster(&from).map_err(unreadable)?;
        if auth.revision() == 0 {
            // etcd also stores the first revision at the first start.
            auth = AuthStore::default();
            let mut txn = store.write();
            schema::put_auth_revision(&mut txn, auth.revision());
            _ = txn.end();
        }
        Ok(Applier {
            lessor,
            has_orphans,
            cluster,
            cluster_version: schema::cluster_version(&from).map_err(unreadable)?,
            downgrade: schema::downgrade(&from).map_err(unreadable)?.unwrap_or_default(),
            alarms: schema::alarms(&from).map_err(unreadable)?.into_iter().collect(),
            applied: recovered.applied,
            auth: Arc::new(auth),
            settings_changed: 0,
            lease_sum,
            deferral: super::Deferral::beyond(usize::MAX),
            responder: None,
            config,
            store,
        })
    }
}

/// Reads the stored members.
pub(crate) fn stored_cluster(from: &impl ReadRecords) -> stanchion_mvcc::Result<Cluster> {
    Ok(Cluster::new(schema::members(from)?, schema::removed_members(from)?))
}

impl Applier {
    /// Replaces the stored members.
    pub(crate) fn replace_cluster(&mut self, cluster: Cluster) {
        let mut txn = self.store.write();
        for member in self.cluster.members() {
            schema::delete_member(&mut txn, member.id);
        }
        for member in cluster.members() {
            schema::put_member(&mut txn, member);
        }
        for id in cluster.removed() {
            schema::put_removed_member(&mut txn, id);
        }
        _ = txn.end();
        self.assume_cluster(cluster);
    }

    /// Replaces the members in memory. No entry may be applied afterwards, unless the store has the same members.
    pub(crate) fn assume_cluster(&mut self, cluster: Cluster) {
        self.cluster = cluster;
        self.settings_changed += 1;
    }
}

pub(super) fn load(error: impl std::fmt::Display) -> Fatal {
    Fatal::Load { what: error.to_string(), is_damage: false }
}

pub(super) fn unreadable(error: stanchion_mvcc::Error) -> Fatal {
    Fatal::Load { what: error.to_string(), is_damage: error.is_damage() }
}

pub(super) fn stored_lease(record: LeaseRecord) -> Stored {
    Stored { id: record.id, ttl_seconds: record.ttl, remaining_seconds: record.remaining_ttl }
}

/// Converts the members to the configuration record that etcd's tools read.
pub(super) fn conf_state_record(cluster: &Cluster) -> ConfStateRecord {
    let conf_state = crate::snapshot::conf_state(cluster);
    ConfStateRecord { voters: conf_state.voters, learners: conf_state.learners, ..ConfStateRecord::default() }
}

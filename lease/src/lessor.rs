//! The lessor: leases, the keys attached to them, and their deadlines.
//!
//! Module `schedule` implements the periodic tasks of the primary: promotion, expiry and checkpoints.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::attachments::Attachments;
use crate::deadlines::Deadlines;
use crate::schedule::Queues;
use crate::{EXPIRED_BATCH_MAX, Error, RenewError};

/// ID of a lease: any `i64` except 0. Chosen by the client or created by [`Lessor::fresh_id`].
pub type LeaseId = i64;

/// Maximum TTL in seconds. This is the limit of etcd, whose clock overflows for higher values.
pub const MAX_TTL_SECONDS: i64 = 9_000_000_000;

/// Configuration of a [`Lessor`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Minimum TTL in seconds; lower values are raised to it. etcd uses `3 * election_ticks / 2` ticks, rounded up to
    /// seconds. The default is 2.
    pub min_ttl_seconds: i64,
    /// Time in milliseconds after which an expired lease is returned again if it was not revoked. etcd uses its
    /// request timeout. The default is 7,000.
    pub retry_ms: u64,
    /// Interval in milliseconds for checkpoints of the remaining TTL of long leases; `None` disables them, which is
    /// the default as in etcd.
    pub checkpoint_interval_ms: Option<u64>,
}

impl Default for Config {
    /// The defaults of etcd for an election timeout of one second.
    fn default() -> Self {
        Config { min_ttl_seconds: 2, retry_ms: 7_000, checkpoint_interval_ms: None }
    }
}

/// The persistent state of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stored {
    /// ID of the lease.
    pub id: LeaseId,
    /// Granted TTL in seconds.
    pub ttl_seconds: i64,
    /// Remaining TTL at the last checkpoint in seconds; 0 if there is none.
    pub remaining_seconds: i64,
}

/// Result of [`Lessor::renew`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease was renewed for its full TTL.
    Renewed {
        /// Granted TTL in seconds.
        ttl_seconds: i64,
    },
    /// The lease has a checkpoint of its remaining TTL. Commit a checkpoint of 0, then renew again. Otherwise the next
    /// primary would use the old remaining TTL, and the renewed lease could expire early.
    ClearCheckpoint,
}

/// Result of [`Lessor::time_to_live`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeToLive {
    /// Granted TTL in seconds.
    pub granted_seconds: i64,
    /// Remaining TTL in whole seconds, rounded down. 0 or less for a lease that waits to be revoked. `i64::MAX` on a
    /// lessor that is not the primary, because leases do not expire there.
    pub remaining_seconds: i64,
}

/// The deadline of all leases on a lessor that is not the primary.
const NEVER: u64 = u64::MAX;

/// One lease.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) id: LeaseId,
    pub(crate) ttl_seconds: i64,
    /// The remaining TTL of the last checkpoint; 0 if there is none. Invariant: `0 <= remaining_seconds`.
    pub(crate) remaining_seconds: i64,
    /// Time of expiry. Invariant: `NEVER` exactly if the lessor is not the primary.
    pub(crate) deadline_ms: u64,
}

impl Lease {
    /// The TTL after a promotion: that of the last checkpoint, or else the granted TTL.
    pub(crate) fn full_ms(&self) -> u64 {
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::CheckpointIgnored) {
            return (self.ttl_seconds as u64).saturating_mul(1000);
        }
        let seconds = if self.remaining_seconds > 0 { self.remaining_seconds } else { self.ttl_seconds };
        (seconds as u64).saturating_mul(1000)
    }
}

/// The leases of one member.
///
/// There are three groups of methods:
///
/// - *Changes* are applied by all members in the same order: [`grant`](Self::grant), [`revoke`](Self::revoke),
///   [`attach`](Self::attach), [`detach`](Self::detach), [`checkpoint`](Self::checkpoint).
/// - *Methods of the primary*: [`promote`](Self::promote), [`demote`](Self::demote), [`renew`](Self::renew),
///   [`handle_tick`](Self::handle_tick), and the `take_*` methods, which return the results of a tick.
/// - *Getters* change nothing.
///
/// Times are in milliseconds of any monotonic clock. TTLs are in seconds.
#[derive(Debug)]
pub struct Lessor {
    pub(crate) config: Config,
    /// Leases by slot. Free slots are `None` and listed in `free`.
    pub(crate) slots: Vec<Option<Lease>>,
    free: Vec<u32>,
    /// Used only for lookups, because its iteration order is random.
    by_id: HashMap<LeaseId, u32>,
    attachments: Attachments,
    /// Number of leases with each granted TTL.
    ttl_counts: BTreeMap<i64, u32>,
    pub(crate) primary: bool,
    /// Times at which leases are returned for revocation. Invariant: empty if this is not the primary.
    pub(crate) expiries: Deadlines,
    /// Times of the next checkpoints of long leases. Invariant: empty if this is not the primary.
    pub(crate) checkpoints: Deadlines,
    pub(crate) queues: Queues,
    /// Maximum number of expired leases per round.
    pub(crate) batch_max: usize,
}

impl Lessor {
    /// Creates a lessor without leases. It is not the primary.
    pub fn new(config: Config) -> Lessor {
        Lessor {
            config,
            slots: Vec::new(),
            free: Vec::new(),
            by_id: HashMap::new(),
            attachments: Attachments::default(),
            ttl_counts: BTreeMap::new(),
            primary: false,
            expiries: Deadlines::default(),
            checkpoints: Deadlines::default(),
            queues: Queues::default(),
            batch_max: EXPIRED_BATCH_MAX,
        }
    }

    /// Creates a lessor from stored leases. It is not the primary. TTLs below the minimum are raised. The caller then
    /// [attaches](Self::attach) the keys.
    ///
    /// # Errors
    /// [`Error::Exists`] for a duplicate ID, [`Error::ZeroId`].
    pub fn recover(config: Config, stored: impl IntoIterator<Item = Stored>) -> Result<Lessor, Error> {
        let mut lessor = Lessor::new(config);
        for lease in stored {
            lessor.insert(lease)?;
        }
        Ok(lessor)
    }

    /// Creates a lease and returns the state to store. A TTL below the minimum, including 0 and negative values, is
    /// raised to the minimum.
    ///
    /// # Errors
    /// [`Error::ZeroId`], [`Error::Exists`], [`Error::TtlTooLarge`].
    pub fn grant(&mut self, now_ms: u64, id: LeaseId, ttl_seconds: i64) -> Result<Stored, Error> {
        if ttl_seconds > MAX_TTL_SECONDS {
            return Err(Error::TtlTooLarge { ttl_seconds });
        }
        let (slot, stored) = self.insert(Stored { id, ttl_seconds, remaining_seconds: 0 })?;
        if self.primary {
            self.refresh(slot, now_ms);
        }
        Ok(stored)
    }

    /// Removes a lease and returns its keys in ascending order. The caller must delete them in one revision, together
    /// with the stored lease.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn revoke(&mut self, id: LeaseId) -> Result<Vec<Arc<[u8]>>, Error> {
        let slot = self.by_id.remove(&id).ok_or(Error::NotFound { id })?;
        self.expiries.remove(slot);
        self.checkpoints.remove(slot);
        self.free.push(slot);
        if let Entry::Occupied(mut count) = self.ttl_counts.entry(self.lease(slot).ttl_seconds) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        self.slots[slot as usize] = None;
        let keys: Vec<_> = self.attachments.keys(slot).into_iter().cloned().collect();
        for key in &keys {
            self.attachments.remove(key);
        }
        Ok(keys)
    }

    /// Attaches `key` to a lease, and detaches it from its previous one.
    ///
    /// # Errors
    /// [`Error::NotFound`]. The key then stays attached to its previous lease.
    pub fn attach(&mut self, id: LeaseId, key: &[u8]) -> Result<(), Error> {
        let slot = self.slot(id).ok_or(Error::NotFound { id })?;
        if self.attachments.lease_of(key) != Some(slot) {
            self.attachments.remove(key);
            self.attachments.insert(slot, key);
        }
        Ok(())
    }

    /// Detaches `key` from its lease. Returns that lease, if there was one.
    pub fn detach(&mut self, key: &[u8]) -> Option<LeaseId> {
        let slot = self.attachments.remove(key)?;
        Some(self.lease(slot).id)
    }

    /// Sets the remaining TTL that the next promotion uses, and returns the state to store. 0 and negative values
    /// restore the granted TTL.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn checkpoint(&mut self, now_ms: u64, id: LeaseId, remaining_seconds: i64) -> Result<Stored, Error> {
        let slot = self.slot(id).ok_or(Error::NotFound { id })?;
        let lease = self.lease_mut(slot);
        lease.remaining_seconds = remaining_seconds.max(0);
        let stored =
            Stored { id, ttl_seconds: lease.ttl_seconds, remaining_seconds: lease.remaining_seconds };
        if self.primary {
            self.schedule_checkpoint(slot, now_ms);
        }
        Ok(stored)
    }

    /// Renews a lease for its full TTL.
    ///
    /// # Errors
    /// [`RenewError::NotPrimary`], [`RenewError::NotFound`], and [`RenewError::Expired`] after the deadline.
    pub fn renew(&mut self, now_ms: u64, id: LeaseId) -> Result<Renewal, RenewError> {
        if !self.primary {
            return Err(RenewError::NotPrimary);
        }
        let slot = self.slot(id).ok_or(RenewError::NotFound { id })?;
        let lease = self.lease(slot);
        if lease.deadline_ms <= now_ms {
            return Err(RenewError::Expired { id, late_ms: now_ms - lease.deadline_ms });
        }
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::RenewalKeepsCheckpoint) {
            let ttl_seconds = lease.ttl_seconds;
            self.refresh(slot, now_ms);
            return Ok(Renewal::Renewed { ttl_seconds });
        }
        if lease.remaining_seconds > 0 {
            return Ok(Renewal::ClearCheckpoint);
        }
        let ttl_seconds = lease.ttl_seconds;
        self.refresh(slot, now_ms);
        Ok(Renewal::Renewed { ttl_seconds })
    }

    /// The granted and remaining TTL of a lease; `None` if it does not exist.
    pub fn time_to_live(&self, now_ms: u64, id: LeaseId) -> Option<TimeToLive> {
        let lease = self.lease(self.slot(id)?);
        let remaining_seconds = match lease.deadline_ms {
            NEVER => i64::MAX,
            at_ms if at_ms >= now_ms => ((at_ms - now_ms) / 1000) as i64,
            at_ms => -((now_ms - at_ms).div_ceil(1000) as i64),
        };
        Some(TimeToLive { granted_seconds: lease.ttl_seconds, remaining_seconds })
    }

    /// The keys attached to a lease, in ascending order. Empty for an unknown lease.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &[u8]> {
        let keys = self.slot(id).map(|slot| self.attachments.keys(slot));
        keys.into_iter().flatten().map(|key| &**key)
    }

    /// The lease of `key`, if it has one.
    pub fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        self.attachments.lease_of(key).map(|slot| self.lease(slot).id)
    }

    /// Whether the lease exists.
    pub fn contains(&self, id: LeaseId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// The IDs of all leases, by ascending remaining TTL, then by ID.
    pub fn list(&self) -> Vec<LeaseId> {
        let mut ids: Vec<(u64, LeaseId)> =
            self.slots.iter().flatten().map(|l| (l.deadline_ms, l.id)).collect();
        ids.sort_unstable();
        ids.into_iter().map(|(_, id)| id).collect()
    }

    /// The persistent state of all leases, by ID.
    pub fn stored(&self) -> Vec<Stored> {
        let leases = self.slots.iter().flatten();
        let mut all: Vec<Stored> = leases
            .map(|l| Stored { id: l.id, ttl_seconds: l.ttl_seconds, remaining_seconds: l.remaining_seconds })
            .collect();
        all.sort_unstable_by_key(|lease| lease.id);
        all
    }

    /// The longest granted TTL in seconds; 0 without leases. Without checkpoints, such a lease cannot expire while
    /// promotions are more frequent.
    pub fn longest_ttl_seconds(&self) -> i64 {
        self.ttl_counts.last_key_value().map_or(0, |(ttl_seconds, _)| *ttl_seconds)
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether this lessor is the primary.
    pub fn is_primary(&self) -> bool {
        self.primary
    }

    /// Returns a positive unused ID for a new lease. Calls `random` until it returns a suitable value, which is
    /// usually the first. After 16 unsuitable values, the result is the next free ID above the last one.
    pub fn fresh_id(&self, mut random: impl FnMut() -> u64) -> LeaseId {
        const DRAWS: usize = 16;
        let mut id = 0;
        for attempt in 0.. {
            let number = if attempt < DRAWS { random() } else { id as u64 + 1 };
            id = (number & i64::MAX as u64) as LeaseId;
            if id != 0 && !self.contains(id) {
                break;
            }
        }
        id
    }

    fn insert(&mut self, mut stored: Stored) -> Result<(u32, Stored), Error> {
        let id = stored.id;
        if id == 0 {
            return Err(Error::ZeroId);
        }
        if self.by_id.contains_key(&id) {
            return Err(Error::Exists { id });
        }
        stored.ttl_seconds = stored.ttl_seconds.max(self.config.min_ttl_seconds).max(0);
        stored.remaining_seconds = stored.remaining_seconds.max(0);
        let Stored { ttl_seconds, remaining_seconds, .. } = stored;
        let lease = Some(Lease { id, ttl_seconds, remaining_seconds, deadline_ms: NEVER });
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = lease;
                slot
            }
            None => {
                let slot = u32::try_from(self.slots.len()).expect("fewer than 2^32 leases fit in memory");
                self.slots.push(lease);
                slot
            }
        };
        self.by_id.insert(id, slot);
        *self.ttl_counts.entry(ttl_seconds).or_default() += 1;
        Ok((slot, stored))
    }

    /// Sets the deadline of the lease in `slot` to its full TTL from now.
    fn refresh(&mut self, slot: u32, now_ms: u64) {
        let deadline_ms = now_ms.saturating_add(self.lease(slot).full_ms());
        self.set_deadline(slot, deadline_ms);
        self.schedule_checkpoint(slot, now_ms);
    }

    pub(crate) fn set_deadline(&mut self, slot: u32, deadline_ms: u64) {
        // A lease of the primary always has a deadline, so use the highest value below `NEVER`.
        let deadline_ms = deadline_ms.min(NEVER - 1);
        self.lease_mut(slot).deadline_ms = deadline_ms;
        self.expiries.set(slot, deadline_ms);
    }

    pub(crate) fn clear_deadlines(&mut self) {
        for lease in self.slots.iter_mut().flatten() {
            lease.deadline_ms = NEVER;
        }
        self.expiries.clear();
        self.checkpoints.clear();
    }

    pub(crate) fn lease(&self, slot: u32) -> &Lease {
        self.slots[slot as usize].as_ref().expect("a slot in use holds a lease")
    }

    fn lease_mut(&mut self, slot: u32) -> &mut Lease {
        self.slots[slot as usize].as_mut().expect("a slot in use holds a lease")
    }

    fn slot(&self, id: LeaseId) -> Option<u32> {
        self.by_id.get(&id).copied()
    }
}

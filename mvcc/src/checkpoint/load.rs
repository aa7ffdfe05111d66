//! Opens the index from a checkpoint. Reads only its table and the changes since; the parts follow when they are needed.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use stanchion_disk::{File, OpenOptions};

use super::format::{self, Changes, Fault, PartEntry, State};
use super::part::{Source, StoredPart};
use super::{Damage, Files, SLOTS};
use crate::checksums::{RowSums, row_sum};
use crate::file::Image;
use crate::index::stored::{Outline, StoredChange};
use crate::index::{IndexBuilder, KeyIndex, Part};
use crate::{LeaseKey, Result, Revision, StoreSettings, restore};

/// The leases of all keys that have one.
pub(super) type Leases = BTreeMap<Bytes, i64>;

/// The file of a usable checkpoint, and the position for further changes.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) file: Arc<dyn File>,
    pub(super) end: u64,
    pub(super) state: State,
    /// The place in the database that contains the ID of the state.
    pub(super) slot: usize,
    /// Bytes of all changes in the file.
    pub(super) changes: u64,
    /// Number of their sections.
    pub(super) sections: usize,
}

/// An index from a checkpoint.
pub(crate) struct Loaded {
    pub(crate) index: KeyIndex,
    pub(crate) lease_keys: Vec<LeaseKey>,
    /// The checksums of all rows, if the store has checksums.
    pub(crate) sums: Option<RowSums>,
    pub(super) chain: Chain,
    pub(super) damage: Damage,
}

/// Revisions in the database that decide whether a checkpoint can be used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts {
    pub(crate) compacted: i64,
    pub(crate) revision: i64,
    /// Sum of the checksums of all added rows, if the database has a commit checksum.
    pub(crate) added: Option<u32>,
}

/// A part of the index while later changes are assigned to it.
#[derive(Debug)]
struct Pending {
    entry: PartEntry,
    live: i64,
    new_keys: u64,
    later: Vec<u8>,
}

/// The table and the valid changes of a checkpoint that the database knows.
struct Contents {
    parts: Vec<PartEntry>,
    sums: RowSums,
    leases: Leases,
    changes: Vec<Changes>,
    chain: Chain,
}

fn read(
    file: Arc<dyn File>,
    known: [u64; SLOTS.len()],
    has_checksums: bool,
) -> std::result::Result<Contents, Fault> {
    let (table, start) = format::read_table(&*file, has_checksums)?;
    let slot_of = |state: State| known.iter().position(|id| *id == state.id && *id != 0);
    let (mut all, mut last, mut end) = (Vec::new(), table.state, start);
    while let Some(changes) = format::read_changes(&*file, end, last)? {
        (last, end) = (changes.state, changes.end);
        all.push(changes);
    }
    // Later changes belong to a state that the database has not reached.
    while all.last().is_some_and(|changes| slot_of(changes.state).is_none()) {
        all.pop();
    }
    let (state, end) = all.last().map_or((table.state, start), |changes| (changes.state, changes.end));
    let Some(slot) = slot_of(state) else {
        return Err(Fault::Invalid("it belongs to another database, or to another state of this one"));
    };
    let leases = table.leases.into_iter().map(|LeaseKey { lease, key }| (key, lease)).collect();
    let chain = Chain { file, end, state, slot, changes: end - start, sections: all.len() };
    Ok(Contents { parts: table.parts, sums: table.sums, leases, changes: all, chain })
}

/// Follows a change of a key.
pub(super) fn follow_lease(leases: &mut Leases, changed: &StoredChange<'_>) {
    if changed.lease != 0 && !changed.change.tombstone {
        leases.insert(Bytes::copy_from_slice(changed.key), changed.lease);
    } else if !leases.is_empty() {
        leases.remove(changed.key);
    }
}

/// Reads the file of a store again, up to its last state.
fn read_again(chain: &Chain) -> std::result::Result<Contents, Fault> {
    let mut ids = [0; SLOTS.len()];
    ids[chain.slot] = chain.state.id;
    read(chain.file.clone(), ids, chain.state.added.is_some())
}

/// Checks all sections of the file until `go_on` returns false.
pub(super) fn verify(chain: &Chain, go_on: &mut dyn FnMut() -> bool) -> std::result::Result<(), Fault> {
    for part in read_again(chain)?.parts.iter().take_while(|_| go_on()) {
        format::read_section(&*chain.file, part.offset, part.len, part.checksum)?;
    }
    Ok(())
}

/// Returns the leases at the last state of the file.
pub(super) fn read_leases(chain: &Chain) -> std::result::Result<Leases, Fault> {
    let Contents { mut leases, changes, .. } = read_again(chain)?;
    changes.iter().try_for_each(|changes| follow_leases(&mut leases, &changes.bytes))?;
    Ok(leases)
}

/// Follows encoded changes.
pub(super) fn follow_leases(leases: &mut Leases, mut changes: &[u8]) -> std::result::Result<(), Fault> {
    while !changes.is_empty() {
        follow_lease(leases, &StoredChange::take(&mut changes)?);
    }
    Ok(())
}

/// Opens the index from the checkpoint. The inner error is the reason why it cannot be used.
pub(super) fn load(
    files: Files,
    image: &Arc<Image>,
    facts: Facts,
    settings: &StoreSettings,
) -> Result<std::result::Result<Loaded, Fault>> {
    let mut known = [0; SLOTS.len()];
    for (id, table) in known.iter_mut().zip(SLOTS) {
        *id = image.sequence(table)?;
    }
    let opened = files.disk.open(&files.path, OpenOptions::write());
    let contents =
        match opened.map_err(Fault::Io).and_then(|file| read(file, known, settings.checksums.is_some())) {
            Ok(contents) => contents,
            Err(fault) => return Ok(Err(fault)),
        };
    let State { revision, mut added, .. } = contents.chain.state;
    if added.is_some() && facts.added.is_none() {
        return Ok(Err(Fault::Invalid("another program has changed the database")));
    }
    if facts.compacted > revision {
        return Ok(Err(Fault::Invalid("rows have been compacted that it lacks")));
    }
    if facts.revision < revision {
        return Ok(Err(Fault::Invalid("it is newer than the database")));
    }
    let mut loading = match Loading::new(contents) {
        Ok(loading) => loading,
        Err(fault) => return Ok(Err(fault)),
    };
    let mut rows = image.rows_from(Revision::new(revision + 1, 0))?;
    while let Some((row, value)) = rows.next_until(facts.revision)? {
        let (changed, mut bytes) = (restore::change_of(row, value)?, Vec::new());
        changed.encode(&mut bytes);
        loading.assign(&changed, &bytes);
        if let Some(added) = &mut added {
            let sum = row_sum(row, value);
            *added = added.wrapping_add(sum);
            loading.sums.push(row.revision, sum);
        }
    }
    let is_wrong = added != facts.added;
    #[cfg(feature = "mutants")]
    let is_wrong = is_wrong && !crate::mutant::active(crate::mutant::Mutant::NewRowsNotChecked);
    if is_wrong {
        return Ok(Err(Fault::Invalid("the checksum of the newer rows is wrong")));
    }
    let source = Source {
        files,
        file: loading.chain.file.clone(),
        damage: Damage::default(),
        image: image.clone(),
        restore_threads: settings.options.restore_threads,
        rebuilt: OnceLock::new(),
    };
    Ok(loading.finish(&Arc::new(source), facts, settings.checkpoint_sizes.new_keys_max))
}

/// The parts of a checkpoint while later changes are assigned to them.
struct Loading {
    parts: Vec<Pending>,
    sums: RowSums,
    leases: Leases,
    chain: Chain,
}

impl Loading {
    fn new(contents: Contents) -> std::result::Result<Self, Fault> {
        let Contents { parts, sums, leases, changes, chain } = contents;
        let pending = |entry: PartEntry| Pending {
            live: entry.live.cast_signed(),
            entry,
            new_keys: 0,
            later: Vec::new(),
        };
        let mut loading = Self { parts: parts.into_iter().map(pending).collect(), sums, leases, chain };
        if !loading.parts.is_sorted_by(|a, b| a.entry.first < b.entry.first) {
            return Err(Fault::Invalid("the parts are not in order"));
        }
        for changes in changes {
            let (mut rest, mut sums) = (&changes.bytes[..], changes.sums.iter());
            while !rest.is_empty() {
                let before = rest;
                let changed = StoredChange::take(&mut rest)?;
                loading.assign(&changed, &before[..before.len() - rest.len()]);
                if let Some(sum) = sums.next() {
                    loading.sums.push(changed.change.revision(), *sum);
                }
            }
        }
        Ok(loading)
    }

    /// Assigns a change to the part that contains the key.
    fn assign(&mut self, changed: &StoredChange<'_>, bytes: &[u8]) {
        if self.parts.is_empty() {
            let entry = PartEntry { first: changed.key.to_vec(), live: 0, offset: 0, len: 0, checksum: 0 };
            self.parts.push(Pending { entry, live: 0, new_keys: 0, later: Vec::new() });
        }
        let at = self.parts.partition_point(|part| &part.entry.first[..] <= changed.key);
        let part = &mut self.parts[at.saturating_sub(1)];
        if at == 0 {
            part.entry.first = changed.key.to_vec();
        }
        let delta = changed.live_delta();
        part.live += delta;
        part.new_keys += u64::from(delta > 0);
        part.later.extend_from_slice(bytes);
        follow_lease(&mut self.leases, changed);
    }

    /// Creates the index. A part with more than `new_keys_max` new keys is loaded and split at once.
    fn finish(
        self,
        source: &Arc<Source>,
        facts: Facts,
        new_keys_max: u64,
    ) -> std::result::Result<Loaded, Fault> {
        let Facts { compacted, revision, added } = facts;
        let mut parts = Vec::with_capacity(self.parts.len());
        let mut all = self.parts.into_iter().peekable();
        while let Some(Pending { mut entry, live, new_keys, later }) = all.next() {
            let live = u64::try_from(live).map_err(|_| Fault::Invalid("a part has less than no keys"))?;
            let (first, end) =
                (std::mem::take(&mut entry.first), all.peek().map(|next| next.entry.first.clone()));
            let outline = Outline { first, end, live, compacted, revision };
            let part = StoredPart { source: source.clone(), entry, outline, later };
            if new_keys > new_keys_max {
                parts.extend(part.read()?.into_parts(&part.outline));
            } else {
                parts.push(Part::deferred(part.outline.first.clone(), live, revision, Arc::new(part)));
            }
        }
        let lease_keys = self.leases.into_iter().map(|(key, lease)| LeaseKey { lease, key }).collect();
        let index = if parts.is_empty() {
            IndexBuilder::default().finish(facts.revision)
        } else {
            IndexBuilder::join(parts, facts.revision)
        };
        Ok(Loaded {
            index,
            lease_keys,
            sums: added.map(|_| self.sums),
            chain: self.chain,
            damage: source.damage.clone(),
        })
    }
}

//! Writes of a raft node between write errors, full disks, kills and power cuts. A failed write is repeated until the next start. The storage
//! must open with all synced entries, and with no others than were written.

use std::collections::BTreeMap;
use std::sync::Arc;

use stanchion_disk::SimDisk;
use stanchion_raftlog::raft::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata, Storage};
use stanchion_raftlog::{DiskStorage, Error, Options};

use crate::faults::{self, History, Item, Subject};

pub(crate) fn run(input: &[u8]) {
    faults::run::<Model>(input);
}

enum Call {
    Write { snapshot: Option<Snapshot>, entries: Vec<Entry>, state: HardState, syncs: bool },
    Create(Snapshot),
}

#[derive(Default)]
struct Model {
    history: History,
    /// The call that has not succeeded yet.
    pending: Option<Call>,
    /// The terms of all snapshots by index. A group has only one for each index.
    terms: BTreeMap<u64, u64>,
    /// Whether a leader's snapshot was interrupted. The uncommitted entries contradict it, so no leader commits them.
    is_outdated: bool,
}

fn members() -> ConfState {
    ConfState::new(&[1, 2, 3], &[])
}

fn snapshot(index: u64, term: u64) -> Snapshot {
    let metadata = SnapshotMetadata { conf_state: members(), index, term };
    Snapshot { data: vec![term as u8; index as usize * 50].into(), metadata }
}

impl Model {
    /// Draws a call, and notes its records.
    fn draw(&mut self, held: u64, [call, a, form]: [u8; 3]) -> Option<Call> {
        let (now, a) = (self.history.now(), u64::from(a));
        if call % 8 == 0 {
            let index = now.commit.checked_sub(a % 3).filter(|index| *index > held)?;
            let term = now.items[index as usize].term;
            (*self.terms.entry(index).or_insert(term) == term).then_some(())?;
            self.history.record(|it| it.snapshot = index);
            return Some(Call::Create(snapshot(index, term)));
        }
        let term = now.term + u64::from(call % 8 <= 2 || self.is_outdated || now.term == 0);
        let (mut last, mut count, mut installed) = (now.last(), call / 8 % 4, None);
        if call % 8 == 1 {
            last = now.commit + 1 + a % 6;
            let its = *self.terms.entry(last).or_insert(term);
            let is_new = now.items.get(last as usize).is_none_or(|item| item.term != its);
            installed = Some((is_new && its <= term).then(|| snapshot(last, its))?);
            self.is_outdated = true;
        } else if self.is_outdated {
            (last, count) = (now.commit, count.max(1));
        } else if term > now.term && count > 0 {
            last -= a % (last - now.commit + 1);
        }
        self.history.record(|it| it.term = term);
        if let Some(snapshot) = &installed {
            self.history.record(|it| {
                it.replace(last, snapshot.metadata.term);
                it.commit = last;
            });
        }
        let mut entries = Vec::new();
        for index in last + 1..=last + u64::from(count) {
            let item = Item { term, form: form.wrapping_add(index as u8) };
            self.history.record(|it| it.put(index, item));
            entries.push(Entry { index, term, ..Entry::normal(item.data()) });
        }
        // A repeated call would find its term stored, and a commit index alone is not synced.
        if count > 0 || term == now.term {
            self.history.record(|it| it.commit = it.last().min(it.commit + a / 64));
        }
        // A repeated call writes the uncommitted entries again.
        let after = self.history.now();
        for index in last.max(after.commit) + 1..=after.last() {
            self.history.record(|it| it.put(index, after.items[index as usize]));
        }
        let state = HardState { term, vote: 1, commit: after.commit };
        Some(Call::Write { snapshot: installed, entries, state, syncs: count > 0 || term > now.term })
    }
}

impl Subject for Model {
    type Handle = DiskStorage;
    type Error = Error;

    fn open(&mut self, disk: &SimDisk, setting: u8) -> Result<DiskStorage, Error> {
        let options = Options::default().disk(Arc::new(disk.clone())).log_size(2048 << (setting % 4));
        let storage = DiskStorage::open_with("node", &members(), options.cache_size(500))?;
        let (found, state, mut entries) = (storage.snapshot()?, storage.hard_state(), Vec::new());
        let base = found.metadata.index;
        assert_eq!(found, snapshot(base, self.terms.get(&base).copied().unwrap_or(0)));
        storage.entries(base + 1, storage.last_index()? + 1, u64::MAX, &mut entries)?;
        let entries: Vec<_> = entries.iter().map(|it| (it.term, &it.data[..])).collect();
        self.history.recover((state.term, state.commit), base, &entries);
        self.pending = None;
        Ok(storage)
    }

    fn call(&mut self, storage: &mut DiskStorage, choice: [u8; 3]) -> Result<(), Error> {
        self.pending = self.pending.take().or_else(|| self.draw(storage.snapshot_metadata().index, choice));
        match &self.pending {
            None => storage.sync()?,
            Some(Call::Create(new)) if new.metadata == *storage.snapshot_metadata() => storage.sync()?,
            Some(Call::Create(new)) => {
                storage.create_snapshot(new.metadata.index, members(), new.data.clone())?
            }
            Some(Call::Write { snapshot, entries, state, .. }) => {
                storage.write(snapshot.as_ref(), entries, Some(*state))?;
                self.is_outdated &= entries.is_empty();
            }
        }
        if !matches!(self.pending.take(), Some(Call::Write { syncs: false, .. })) {
            self.history.synced();
        }
        Ok(())
    }
}

//! The common part of the targets that draw calls and faults of the disk in any order.

use std::fmt::Debug;

use arbitrary::Unstructured;
use stanchion_disk::{Faults, SimDisk};

/// Maximum number of steps of one input.
const STEPS_MAX: usize = 100;

/// A log with the model of its contents.
pub(crate) trait Subject: Default {
    type Handle;
    type Error: Debug;

    /// Opens the log, compares it with the model, and continues the model from its contents.
    fn open(&mut self, disk: &SimDisk, setting: u8) -> Result<Self::Handle, Self::Error>;

    /// Makes the call that `choice` selects.
    fn call(&mut self, log: &mut Self::Handle, choice: [u8; 3]) -> Result<(), Self::Error>;
}

/// Runs the steps of `input`. Each has four bytes, so that a change of one keeps the meaning of the others.
pub(crate) fn run<S: Subject>(input: &[u8]) {
    let mut input = Unstructured::new(input);
    let (seed, setting): (u8, u8) = input.arbitrary().unwrap_or_default();
    let (mut disk, mut subject, mut log) = (SimDisk::new(seed.into()), S::default(), None);
    let mut faults = Faults::default();
    for &[step, a, b, c] in input.take_rest().as_chunks().0.iter().take(STEPS_MAX) {
        match step % 32 {
            0 | 1 => faults.write_error = [0.1, 0.5, 1.0][usize::from(a % 3)],
            2 => faults.space_bytes = Some(disk.used_bytes() + u64::from(a % 4) * 4096),
            3..=5 => faults = Faults::default(),
            6 | 7 => disk.crash_at(disk.changes() + 1 + u64::from(a % 12)),
            8 => disk.cut_power(),
            // The process is killed.
            9 => log = None,
            _ => {
                let result = match &mut log {
                    Some(log) => subject.call(log, [a, b, c]),
                    None => subject.open(&disk, setting).map(|opened| log = Some(opened)),
                };
                if faults == Faults::default() && !disk.is_crashed() {
                    result.expect("the disk has no fault");
                }
            }
        }
        if disk.is_crashed() {
            (log, disk) = (None, disk.after_power_cut(c.into()));
        }
        disk.set_faults(faults.clone());
    }
    let disk = disk.after_power_cut(seed.into());
    disk.set_faults(Faults::default());
    subject.open(&disk, setting).expect("the log opens");
}

/// An entry of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Item {
    pub(crate) term: u64,
    /// Selects the length and the contents.
    pub(crate) form: u8,
}

impl Item {
    /// Up to 765 bytes. Some end with zeros, like space that was never written.
    pub(crate) fn data(self) -> Vec<u8> {
        let len = usize::from(self.form) * 3;
        let mut data = vec![self.form; len];
        data[len - [0, 0, 0, 1, 2, 5, len][len % 7].min(len)..].fill(0);
        data
    }
}

/// The contents of a log.
#[derive(Clone, Debug)]
pub(crate) struct Contents {
    pub(crate) term: u64,
    pub(crate) commit: u64,
    /// Index of the newest snapshot, and of the newest one that has replaced the log.
    pub(crate) snapshot: u64,
    pub(crate) replaced: u64,
    /// The entries by index. Up to `replaced`, they have the term of that snapshot.
    pub(crate) items: Vec<Item>,
}

impl Contents {
    pub(crate) fn last(&self) -> u64 {
        self.items.len() as u64 - 1
    }

    pub(crate) fn put(&mut self, index: u64, item: Item) {
        self.items.truncate(index as usize);
        self.items.push(item);
    }

    pub(crate) fn replace(&mut self, index: u64, term: u64) {
        (self.snapshot, self.replaced) = (index, index);
        self.items = vec![Item { term, form: 0 }; index as usize + 1];
    }
}

/// The contents at the last sync, and after each later record. A log must open with one of them.
#[derive(Debug)]
pub(crate) struct History(Vec<Contents>);

impl Default for History {
    fn default() -> Self {
        Self(vec![Contents { term: 0, commit: 0, snapshot: 0, replaced: 0, items: vec![Item::default()] }])
    }
}

impl History {
    pub(crate) fn now(&self) -> Contents {
        self.0[self.0.len() - 1].clone()
    }

    pub(crate) fn record(&mut self, change: impl FnOnce(&mut Contents)) {
        let mut next = self.now();
        change(&mut next);
        self.0.push(next);
    }

    pub(crate) fn synced(&mut self) {
        self.0 = vec![self.now()];
    }

    /// Continues from the newest contents that have this hard state, and these terms and data after the index `base`.
    pub(crate) fn recover(&mut self, (term, commit): (u64, u64), base: u64, entries: &[(u64, &[u8])]) {
        let fits = |it: &&Contents| {
            let items = it.items.iter().skip(base as usize + 1);
            (it.term, it.commit, it.last()) == (term, commit, base + entries.len() as u64)
                && (it.replaced..=it.snapshot).contains(&base)
                && items.zip(entries).all(|(item, entry)| (item.term, &item.data()[..]) == *entry)
        };
        let Some(found) = self.0.iter().rfind(fits) else {
            let terms: Vec<_> = entries.iter().map(|entry| entry.0).collect();
            panic!(
                "no log had the terms {terms:?} after {base}, with term {term} and commit {commit}: {self:?}"
            );
        };
        self.0 = vec![found.clone()];
    }
}

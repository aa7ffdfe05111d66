//! Free pages, and pages that become free when older read transactions end.
//!
//! A freed page is examined once, and again only when the reader that holds it has ended. So starting a transaction
//! costs time in proportion to the changes, not to the number of pending pages.

use std::collections::{BTreeMap, VecDeque};

use crate::error::Result;
use crate::free_set::{FreeSet, Run};

/// Pages that a commit has freed. Readers of the commits from `written_by` up to the one before `freed_by` can see
/// them.
#[derive(Clone, Copy, Debug)]
struct Pending {
    run: Run,
    written_by: u64,
    freed_by: u64,
}

impl Pending {
    /// The oldest of `readers` (transaction IDs, ascending) that can see the pages. Readers that start later cannot.
    fn holder(&self, readers: &[u64]) -> Option<u64> {
        let first_inside = readers.partition_point(|&r| r < self.written_by);
        readers.get(first_inside).copied().filter(|&r| r < self.freed_by)
    }
}

/// Free pages, and pages that wait for readers to end.
#[derive(Debug, Default)]
pub(crate) struct Freelist {
    pub(crate) free: FreeSet,
    /// Runs that were taken from `free` for the large leaves that the open transaction moves.
    reserved: VecDeque<Run>,
    /// Pages freed since the last call of [`Self::release`].
    fresh: Vec<Pending>,
    /// Pages that wait for readers. Each is listed under one reader that can see it, in ascending order of readers.
    held: Vec<(u64, Vec<Pending>)>,
    pending_count: u64,
    /// The transaction that wrote a page, by first page ID. Contains only pages that are newer than the oldest reader;
    /// 0 is used for all others. Its size is limited by the number of pages written while a reader is open.
    written_by: BTreeMap<u64, u64>,
    /// The same pages by transaction, oldest first. This order finds the entries that are not newer than the oldest reader.
    written: VecDeque<(u64, Vec<u64>)>,
}

impl Freelist {
    pub(crate) fn new(free: FreeSet) -> Self {
        Self { free, ..Self::default() }
    }

    pub(crate) fn pending_count(&self) -> u64 {
        self.pending_count
    }

    pub(crate) fn pending_runs(&self) -> impl Iterator<Item = Run> + '_ {
        self.held.iter().flat_map(|(_, pages)| pages).chain(&self.fresh).map(|p| p.run)
    }

    /// Reserves the lowest `len` consecutive free pages, if they end at or before `limit`. Smaller allocations then cannot
    /// divide them. The transaction must call [`Self::end_reservations`].
    pub(crate) fn reserve(&mut self, len: u64, limit: u64) -> bool {
        let run = self.free.first_fit(len).map(|start| Run { start, len });
        let Some(run) = run.filter(|run| run.end() <= limit) else { return false };
        self.free.remove(run);
        self.reserved.push_back(run);
        true
    }

    /// Takes `len` consecutive pages: reserved ones, or the lowest free ones.
    pub(crate) fn take(&mut self, len: u64) -> Option<Run> {
        match self.reserved.iter().position(|run| run.len == len) {
            Some(at) => self.reserved.remove(at),
            None => self.free.take(len),
        }
    }

    /// Frees the reserved runs that were not taken.
    pub(crate) fn end_reservations(&mut self) -> Result<()> {
        self.reserved.drain(..).try_for_each(|run| self.free.insert(run))
    }

    /// Records the pages that the committed transaction `txid` has freed and written. `oldest` is the oldest reader at
    /// that time.
    pub(crate) fn commit(&mut self, txid: u64, freed: &[Run], written: Vec<u64>, oldest: Option<u64>) {
        self.fresh.reserve(freed.len());
        for &run in freed {
            let written_by = self.written_by.remove(&run.start).unwrap_or(0);
            self.fresh.push(Pending { run, written_by, freed_by: txid });
            self.pending_count += run.len;
        }
        let Some(oldest) = oldest else {
            self.written_by.clear();
            self.written.clear();
            return;
        };
        self.written_by.extend(written.iter().map(|&page| (page, txid)));
        self.written.push_back((txid, written));
        while self.written.front().is_some_and(|(writer, _)| *writer <= oldest) {
            let Some((writer, pages)) = self.written.pop_front() else { break };
            for page in pages {
                if self.written_by.get(&page) == Some(&writer) {
                    self.written_by.remove(&page);
                }
            }
        }
    }

    /// Frees all pending pages that none of `readers` (transaction IDs, ascending) can see.
    pub(crate) fn release(&mut self, readers: &[u64]) -> Result<()> {
        let mut look_at = std::mem::take(&mut self.fresh);
        self.held.retain_mut(|(reader, pages)| {
            let open = readers.binary_search(reader).is_ok();
            if !open {
                look_at.append(pages);
            }
            open
        });
        for pending in look_at {
            match pending.holder(readers) {
                Some(reader) => match self.held.binary_search_by_key(&reader, |(reader, _)| *reader) {
                    Ok(at) => self.held[at].1.push(pending),
                    Err(at) => self.held.insert(at, (reader, vec![pending])),
                },
                None => {
                    self.pending_count -= pending.run.len;
                    self.free.insert(pending.run)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    const STEPS: usize = if cfg!(miri) { 16 } else { 80 };

    fn pages(free: &FreeSet) -> BTreeSet<u64> {
        free.runs().flat_map(|r| r.start..r.end()).collect()
    }

    #[test]
    fn pages_between_two_readers_become_free() {
        let mut list = Freelist::default();
        list.commit(5, &[], vec![100], Some(4));
        list.commit(6, &[Run { start: 100, len: 1 }, Run { start: 50, len: 1 }], vec![], Some(4));
        list.release(&[4, 6]).unwrap();
        // Page 100 existed only in transaction 5. Page 50 is older than reader 4, which can still see it.
        assert_eq!(pages(&list.free), BTreeSet::from([100]));
        list.release(&[6]).unwrap();
        assert_eq!(pages(&list.free), BTreeSet::from([50, 100]));
        assert_eq!(list.pending_count(), 0);
    }

    #[test]
    fn pages_of_the_oldest_reader_are_pending() {
        let mut list = Freelist::default();
        for txid in 5..100 {
            list.commit(txid, &[], vec![txid * 10], Some(txid - 3));
        }
        assert!(list.written_by.len() <= 3 && list.written.len() <= 3);
    }

    proptest! {
        #![proptest_config(crate::cases(256))]

        /// Each transaction writes one page and frees a random one, while readers start and end. A page must be free
        /// exactly if no reader can see it.
        #[test]
        fn pages_are_free_without_readers(steps in prop::collection::vec((0_u8..4, any::<u16>()), 1..STEPS)) {
            let mut list = Freelist::default();
            let (mut txid, mut readers) = (1_u64, Vec::<u64>::new());
            // Live pages with their writers, and freed pages with the transactions that wrote and freed them.
            // Transaction t writes page 1000 + t.
            let (mut live, mut dead) = (Vec::new(), Vec::new());
            for (op, choice) in steps {
                match op {
                    0 => { readers.push(txid); readers.sort_unstable(); }
                    1 if !readers.is_empty() => { readers.remove(usize::from(choice) % readers.len()); }
                    _ => {
                        let mut ids = readers.clone();
                        ids.dedup();
                        list.release(&ids).unwrap();
                        let sees = |w: u64, f: u64| ids.iter().any(|&r| r >= w && r < f);
                        let free = pages(&list.free);
                        for &(page, w, f) in &dead {
                            // Pages written while no reader was open count as old. They may be kept too long, but are
                            // never reused too early.
                            prop_assert!(!(free.contains(&page) && sees(w, f)), "page {page} of {w}..{f}");
                        }
                        prop_assert!(!ids.is_empty() || list.pending_count() == 0);
                        txid += 1;
                        let mut freed = Vec::new();
                        if !live.is_empty() {
                            let (page, w) = live.swap_remove(usize::from(choice) % live.len());
                            dead.push((page, w, txid));
                            freed.push(Run { start: page, len: 1 });
                        }
                        live.push((1000 + txid, txid));
                        list.commit(txid, &freed, vec![1000 + txid], ids.first().copied());
                    }
                }
            }
        }
    }
}

//! Calls of a log between write errors, full disks, kills and power cuts. It must open with all synced entries, and with no others than
//! were written.

use std::sync::Arc;

use stanchion_disk::SimDisk;
use stanchion_wal::{EntryRef, Error, HardState, Options, Prepare, SnapshotMark, Wal, purge};

use crate::faults::{self, History, Item, Subject};

pub(crate) fn run(input: &[u8]) {
    faults::run::<Model>(input);
}

#[derive(Default)]
struct Model(History);

impl Model {
    fn set_state(&mut self, wal: &mut Wal, term: u64, commit: u64) -> Result<(), Error> {
        wal.append(&HardState { term, vote: 1, commit }, &[])?;
        self.0.record(|it| (it.term, it.commit) = (term, commit));
        Ok(())
    }

    fn append(&mut self, wal: &mut Wal, index: u64, form: u8) -> Result<(), Error> {
        let item = Item { term: self.0.now().term.max(1), form };
        wal.append(&HardState::default(), &[EntryRef::new(index, item.term, 0, &item.data())])?;
        self.0.record(|it| it.put(index, item));
        Ok(())
    }

    fn snapshot(&mut self, wal: &mut Wal, index: u64, term: u64) -> Result<(), Error> {
        let before = wal.tail();
        let saved = wal.save_snapshot(&SnapshotMark::new(index, term));
        // After a failed write, the record waits for the next sync.
        if wal.tail() != before {
            self.0.record(|it| match it.items.get(index as usize) {
                Some(item) if item.term == term => it.snapshot = index,
                _ => it.replace(index, term),
            });
        }
        saved
    }
}

impl Subject for Model {
    type Handle = (Wal, SimDisk);
    type Error = Error;

    fn open(&mut self, disk: &SimDisk, setting: u8) -> Result<Self::Handle, Error> {
        let options = Options::default().segment_size(1024 << (setting % 4)).prepare(Prepare::OnDemand);
        let opening =
            Wal::open_or_create(Arc::new(disk.clone()), "log", b"", options.zero_fill(setting > 127))?;
        let (wal, _, entries) = opening.read_all()?;
        let (state, base) = (wal.hard_state(), wal.last_index() - entries.len() as u64);
        assert!(entries.iter().map(|it| it.index).eq(base + 1..=wal.last_index()));
        let entries: Vec<_> = entries.iter().map(|it| (it.term, &it.data[..])).collect();
        self.0.recover((state.term, state.commit), base, &entries);
        Ok((wal, disk.clone()))
    }

    fn call(&mut self, (wal, disk): &mut Self::Handle, [call, a, form]: [u8; 3]) -> Result<(), Error> {
        let now = self.0.now();
        // Entries up to `fixed` are never replaced.
        let (term, fixed) = (now.term.max(1), now.commit.max(now.snapshot));
        let from = |low: u64| low + u64::from(a) % (now.last() + 1 - low);
        match call % 16 {
            0..=3 => return self.append(wal, now.last() + 1, form),
            4 => {
                self.set_state(wal, term + 1, now.commit)?;
                return self.append(wal, from(fixed) + 1, form);
            }
            5 => return self.set_state(wal, term, from(now.commit)),
            6 => return wal.release_to(from(0) + 1).and_then(|()| purge(disk, wal.dir(), 1)).map(drop),
            // The log completes this job in a later call.
            7 => return wal.begin_sync().map(|job| drop(job.filter(|_| a > 127).map(|job| job.run()))),
            // The other calls sync.
            8 => {
                self.set_state(wal, term + 1, now.commit)?;
                self.snapshot(wal, fixed + 1 + u64::from(a % 6), term + 1)?;
            }
            9 => self.snapshot(wal, from(now.snapshot), now.items[from(now.snapshot) as usize].term)?,
            10 => {
                let (last, before) = (from(now.snapshot), wal.tail());
                let discarded = wal.discard_before(last + 1);
                if wal.tail() != before {
                    self.0.record(|it| (it.term, it.commit, it.snapshot) = (term, it.commit.max(last), last));
                }
                discarded?;
            }
            11 => wal.cut()?,
            12 => wal.begin_sync()?.map_or(Ok(()), |job| wal.finish_sync(job.run()))?,
            _ => self.append(wal, now.last() + 1, form).and_then(|()| wal.sync())?,
        }
        self.0.synced();
        Ok(())
    }
}

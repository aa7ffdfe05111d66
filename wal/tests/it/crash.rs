//! Simulates a power cut at every disk operation of random histories. The recovered log must be a prefix of the
//! appended records and contain all synced ones. It must also be possible to append to it.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Faults, SimDisk};
use stanchion_wal::{
    EntryRef, Error, HardState, Opening, Options, Prepare, Record, Records, SnapshotMark, Wal, purge,
};

use crate::random::Random;
use crate::seeds::each_seed;

const DIR: &str = "wal";
/// Two pages. Zeros are written from the second one on.
const SEGMENT_SIZE: u64 = 6000;

fn options() -> Options {
    Options::default().segment_size(SEGMENT_SIZE).prepare(Prepare::OnDemand).zero_fill(true)
}

/// The records of a log, except the initial records of segments. Every entry and snapshot record has a unique `id`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Event {
    Entry { index: u64, term: u64, id: u64, len: usize },
    State(HardState),
    Mark { index: u64, id: u64 },
}

/// The appended records, and the number of them that must survive.
#[derive(Clone, Debug, Default)]
struct History {
    events: Vec<Event>,
    synced: usize,
    next_id: u64,
}

impl History {
    fn push(&mut self, event: Event) {
        // Skip repeated states, because they look like the copy at the start of a segment.
        if let Event::State(state) = &event
            && self.last_state() == *state
        {
            return;
        }
        self.events.push(event);
    }

    fn last_state(&self) -> HardState {
        let state = |event: &Event| if let Event::State(s) = event { Some(*s) } else { None };
        self.events.iter().rev().find_map(state).unwrap_or_default()
    }

    /// The highest term so far. Hard states alone are not sufficient, because one may be lost while earlier entries
    /// survive.
    fn term(&self) -> u64 {
        let term = |event: &Event| match event {
            Event::Entry { term, .. } => *term,
            Event::State(state) => state.term,
            Event::Mark { .. } => 0,
        };
        self.events.iter().map(term).max().unwrap_or(0)
    }

    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}

fn data(id: u64, len: usize) -> Vec<u8> {
    let mut data = id.to_le_bytes().to_vec();
    // Half of the entries contain long runs of zeros, which look like unwritten sectors.
    data.resize(8 + len, if id.is_multiple_of(2) { 0 } else { id as u8 });
    data
}

/// Performs one random step. All random choices are made here, so that a history can be repeated.
fn step(wal: &mut Wal, history: &mut History, random: &mut Random, disk: &SimDisk) -> Result<(), Error> {
    match random.below(12) {
        0..=5 => append(wal, history, random),
        6..=7 => wal.sync().map(|()| history.synced = history.events.len()),
        8 => {
            let state =
                HardState { commit: wal.last_index(), term: history.term(), vote: history.last_state().vote };
            if state.term > 0 {
                history.push(Event::State(state));
                wal.append(&state, &[])?;
            }
            Ok(())
        }
        9 => wal.cut().map(|()| history.synced = history.events.len()),
        10 => wal.prepare_next(),
        _ => {
            let (index, id) = (wal.last_index(), history.id());
            let mark = SnapshotMark {
                conf_state: Some(id.to_le_bytes().to_vec().into()),
                ..SnapshotMark::new(index, history.term())
            };
            history.push(Event::Mark { index, id });
            wal.save_snapshot(&mark)?;
            history.synced = history.events.len();
            wal.release_to(index)?;
            purge(disk, Path::new(DIR), 2).map(|_| ())
        }
    }
}

fn append(wal: &mut Wal, history: &mut History, random: &mut Random) -> Result<(), Error> {
    let mut state = HardState { term: history.term(), ..history.last_state() };
    let mut index = wal.last_index() + 1;
    if state.term == 0 || random.below(6) == 0 {
        // Start a new term, in which the last entry may be overwritten.
        state = HardState { term: state.term + 1, vote: random.below(4), commit: state.commit };
        let released = history.events.iter().rev().find_map(|e| match e {
            Event::Mark { index, .. } => Some(*index),
            _ => None,
        });
        index -= u64::from(index > released.unwrap_or(0) + 1);
    }
    let count = 1 + random.below(4);
    let mut entries = Vec::new();
    for index in index..index + count {
        let len = [0, 5, 90, 700][random.below(4) as usize];
        let id = history.id();
        entries.push((index, data(id, len)));
        history.push(Event::Entry { index, term: state.term, id, len });
    }
    history.push(Event::State(state));
    let refs: Vec<_> =
        entries.iter().map(|(index, data)| EntryRef::new(*index, state.term, 0, data)).collect();
    wal.append(&state, &refs)
}

/// Runs a history until it ends or the power is cut. Returns the records that must survive.
fn run(disk: &SimDisk, seed: u64) -> History {
    let mut random = Random::new(seed);
    let mut history = History::default();
    let steps = 6 + random.below(14);
    let Ok(mut wal) = Wal::create(Arc::new(disk.clone()), DIR, b"meta", options()) else { return history };
    for _ in 0..steps {
        // Sometimes only the process is killed, without a power cut.
        if random.below(10) == 0 {
            drop(wal);
            let (found, opening) = (events(disk), open(disk));
            let (Ok(found), Ok((reopened, _))) = (found, opening.and_then(Opening::finish)) else {
                return history;
            };
            recovered(&mut history, &found, seed);
            wal = reopened;
        }
        if step(&mut wal, &mut history, &mut random, disk).is_err() {
            break;
        }
    }
    history
}

fn open(disk: &SimDisk) -> Result<Opening, Error> {
    let mark = newest_mark(disk)?;
    Wal::open(Arc::new(disk.clone()), DIR, mark.index, mark.term, options())
}

fn newest_mark(disk: &SimDisk) -> Result<SnapshotMark, Error> {
    let mut records = Records::open(Arc::new(disk.clone()), DIR)?;
    let mut newest = SnapshotMark::default();
    while let Some((_, record)) = records.next_record()? {
        if let Record::Snapshot(mark) = record {
            newest = mark;
        }
    }
    Ok(newest)
}

/// Reads all records in the directory.
fn events(disk: &SimDisk) -> Result<Vec<Event>, Error> {
    let mut records = Records::open(Arc::new(disk.clone()), DIR)?;
    let mut found = History::default();
    while let Some((_, record)) = records.next_record()? {
        match record {
            Record::Entry(e) => {
                let id = u64::from_le_bytes(e.data[..8].try_into().unwrap());
                assert_eq!(e.data, data(id, e.data.len() - 8), "an entry's data");
                found.push(Event::Entry { index: e.index, term: e.term, id, len: e.data.len() - 8 });
            }
            Record::State(state) => found.push(Event::State(state)),
            Record::Snapshot(SnapshotMark { index, conf_state: Some(id), .. }) => {
                found.push(Event::Mark { index, id: u64::from_le_bytes(id[..].try_into().unwrap()) });
            }
            _ => {}
        }
    }
    Ok(found.events)
}

/// Compares the recovered records with the history, and then continues with them as the history.
fn recovered(history: &mut History, found: &[Event], seed: u64) {
    // After a purge, the log starts in the middle of the history. Find the position by its first entry or snapshot
    // record, which are unique.
    let lead = found.iter().take_while(|e| matches!(e, Event::State(_))).count();
    let from = match found.get(lead) {
        Some(first) => history.events.iter().position(|e| e == first),
        None => Some(0),
    };
    let Some(from) = from else { panic!("seed {seed}: invented: {:?}", found[lead]) };
    // Before the first entry, only the last state matters. It is the copy at the start of the segment.
    let body = if lead < found.len() { &found[lead..] } else { &[] };
    let end = from + body.len();
    assert!(end <= history.events.len(), "seed {seed}: more than was appended");
    assert_eq!(body, &history.events[from..end], "seed {seed}: not a prefix");
    let synced_entries =
        history.events[..history.synced].iter().filter(|e| !matches!(e, Event::State(_))).count();
    assert!(lead < found.len() || synced_entries == 0, "seed {seed}: synced records are lost");
    if lead < found.len() {
        assert!(end >= history.synced, "seed {seed}: {} were synced, {end} are left", history.synced);
        history.events.truncate(end);
    } else {
        history.events = found.to_vec();
    }
    history.synced = history.events.len();
}

/// Checks that the log can be opened after the power cut, has the required records, and accepts new ones.
fn check(disk: &SimDisk, mut history: History, random: &mut Random, seed: u64) {
    match stanchion_wal::exists(disk, Path::new(DIR)) {
        Ok(false) => return assert_eq!(history.synced, 0, "seed {seed}: the log is gone"),
        Ok(true) => {}
        Err(error) => panic!("seed {seed}: {error}"),
    }
    let found = events(disk).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    recovered(&mut history, &found, seed);

    // Sometimes cut the power again while the log is being opened.
    let mut disk = disk.clone();
    if random.below(3) == 0 {
        disk.crash_at(disk.changes() + 1 + random.below(5));
        let finished = open(&disk).and_then(Opening::finish).is_ok();
        disk = disk.after_power_cut(random.next());
        let found = events(&disk).unwrap_or_else(|error| panic!("seed {seed}: second cut: {error}"));
        recovered(&mut history, &found, seed);
        assert!(finished || history.synced == history.events.len());
    }

    let (mut wal, _) =
        open(&disk).and_then(Opening::finish).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    for _ in 0..2 {
        append(&mut wal, &mut history, random).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        wal.sync().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        history.synced = history.events.len();
    }
    append(&mut wal, &mut history, random).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    drop(wal);
    let disk = disk.after_power_cut(random.next());
    let found = events(&disk).unwrap_or_else(|error| panic!("seed {seed}: written on: {error}"));
    recovered(&mut history, &found, seed);
}

/// Tests a power cut at each disk operation of one history. Returns the number of cases.
fn cut_everywhere(seed: u64) -> u64 {
    let whole = SimDisk::new(seed);
    run(&whole, seed);
    for change in 1..=whole.changes() {
        let disk = SimDisk::new(seed);
        disk.crash_at(change);
        let history = run(&disk, seed);
        assert!(disk.is_crashed(), "seed {seed}: a history repeats itself");
        let mut random = Random::new(seed ^ change << 32);
        check(&disk.after_power_cut(random.next()), history, &mut random, seed);
    }
    whole.changes()
}

#[test]
fn nothing_synced_is_lost_wherever_the_power_is_cut() {
    each_seed(900, |seed| assert!(cut_everywhere(seed) > 5));
}

/// Put the seed of a failed run here.
#[test]
fn one_seed() {
    assert!(cut_everywhere(4711) > 10);
}

/// Small syncs write zeros behind their records, and large ones do not.
#[test]
fn syncs_of_changing_sizes_survive_power_cuts() {
    let run = |disk: &SimDisk| {
        disk.support_write_zeros();
        let (mut history, options) = (History::default(), options().segment_size(4 << 20));
        let Ok(mut wal) = Wal::create(Arc::new(disk.clone()), DIR, b"meta", options) else { return history };
        let state = HardState { term: 1, vote: 1, commit: 0 };
        for (index, len) in (1..).zip([90, 700_000, 600_000].into_iter().chain([90; 9])) {
            let id = history.id();
            history.push(Event::Entry { index, term: 1, id, len });
            history.push(Event::State(state));
            if wal.save(&state, &[EntryRef::new(index, 1, 0, &data(id, len))]).is_err() {
                break;
            }
            history.synced = history.events.len();
        }
        history
    };
    let whole = SimDisk::new(1);
    run(&whole);
    for change in 1..=whole.changes() {
        let disk = SimDisk::new(change);
        disk.crash_at(change);
        let history = run(&disk);
        check(&disk.after_power_cut(change), history, &mut Random::new(change), change);
    }
}

#[test]
fn after_a_failed_sync_nothing_more_is_taken() {
    for seed in 0..200 {
        let disk = SimDisk::new(seed);
        let mut wal = Wal::create(Arc::new(disk.clone()), DIR, b"", options()).unwrap();
        disk.set_faults(Faults { sync_error: 0.2, ..Faults::default() });
        let mut history = History::default();
        let mut random = Random::new(seed);
        let failed = loop {
            match append(&mut wal, &mut history, &mut random).and_then(|()| wal.sync()) {
                Ok(()) => history.synced = history.events.len(),
                Err(error) => break error,
            }
        };
        // The failed sync may be that of a segment or of the directory.
        assert!(failed.to_string().contains("cannot sync wal"), "{failed}");
        let refused = wal.sync().unwrap_err();
        assert!(matches!(refused, Error::Poisoned { .. }), "{refused}");
        assert!(refused.to_string().contains(&failed.to_string()), "{refused}");
        assert!(matches!(wal.append(&HardState::default(), &[]), Err(Error::Poisoned { .. })));
        assert!(matches!(wal.cut(), Err(Error::Poisoned { .. })));
        drop(wal);
        let disk = disk.after_power_cut(seed);
        disk.set_faults(Faults::default());
        let found = events(&disk).unwrap();
        recovered(&mut history, &found, seed);
    }
}

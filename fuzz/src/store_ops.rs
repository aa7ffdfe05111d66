//! Runs operations, disk faults and power cuts on a store, and compares it with a list of all its states.
//!
//! Each step takes three bytes of the input: its kind, and two arguments.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use stanchion_store::disk::{Faults, SimDisk};
use stanchion_store::{Entry, Error, Event, Options, Result, Snapshot, Store, Transaction};

const KEYS: u8 = 8;
const STEPS_MAX: usize = 200;
/// Lengths of values. A few of the longest fill the reserve, and make a compaction due.
const LENGTHS: [usize; 8] = [0, 1, 10, 100, 1000, 5000, 40_000, 200_000];

/// The value and the expiry of each key.
type State = BTreeMap<u8, (Bytes, Option<SystemTime>)>;

fn pair(entry: Entry) -> (u8, (Bytes, Option<SystemTime>)) {
    (entry.key[0], (entry.value, entry.expires))
}

fn check(snapshot: &Snapshot, state: &State) {
    assert!(snapshot.range(..).map(|entry| pair(entry.unwrap())).eq(state.clone()), "{snapshot:?}");
    assert_eq!(snapshot.count(..).unwrap(), state.len());
}

fn time(millis: &AtomicU64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(1 + millis.load(Relaxed))
}

struct Model {
    disk: SimDisk,
    millis: Arc<AtomicU64>,
    /// The state at each revision. Position 0 is unused.
    states: Vec<State>,
    /// The newest revision that must survive. The later ones belong to a call without a known result.
    durable: usize,
    /// Whether the disk may be full, and whether it may fail otherwise.
    is_limited: bool,
    is_failing: bool,
}

impl Model {
    fn options(&self) -> Options {
        let millis = self.millis.clone();
        Options::default().disk(Arc::new(self.disk.clone())).clock(move || time(&millis)).without_thread()
    }

    /// The durable state without its expired keys.
    fn present(&self) -> State {
        let mut state = self.states[self.durable].clone();
        state.retain(|_, (_, expires)| expires.is_none_or(|expires| expires > time(&self.millis)));
        state
    }

    /// Adds the revision with which a call deletes the expired keys.
    fn expire(&mut self) {
        let present = self.present();
        self.states.extend((present.len() < self.states[self.durable].len()).then_some(present));
    }

    /// Takes the revision of the store as final.
    fn accept(&mut self, store: &Store) {
        let revision = store.revision() as usize;
        assert!((self.durable..self.states.len()).contains(&revision), "{revision} after {}", self.durable);
        self.durable = revision;
        self.states.truncate(revision + 1);
    }

    /// Checks the result of a call that writes. Returns false if the store has stopped.
    fn settle(&mut self, store: &Store, result: Result<()>) -> bool {
        match result {
            Ok(()) => self.durable = self.states.len() - 1,
            Err(error) if is_full(&error) => assert!(self.is_limited),
            Err(error) => {
                assert!(self.is_failing && matches!(error, Error::Io(_)), "{error}");
                assert!(matches!(store.begin(), Err(Error::Stopped(_))));
                return false;
            }
        }
        self.accept(store);
        true
    }

    /// Makes one change in both. Returns whether it has an effect.
    fn change(&self, txn: &mut Transaction<'_>, state: &mut State, [kind, a, b]: [u8; 3]) -> bool {
        let (key, ttl) = (a % KEYS, (a >= 128).then(|| Duration::from_millis((a % 128 / KEYS).into())));
        let expires = ttl.map(|ttl| time(&self.millis) + ttl);
        match kind {
            0 => {
                let keys = || [key]..=[b % KEYS];
                let removed: State = state.extract_if(.., |key, _| keys().contains(&[*key])).collect();
                let last = txn.range_rev(keys(), 2).unwrap();
                assert!(last.into_iter().map(pair).eq(removed.clone().into_iter().rev().take(2)));
                assert_eq!(txn.delete_range(keys()).unwrap(), removed.len());
                !removed.is_empty()
            }
            1 => {
                let exists = state.get_mut(&key).map(|pair| pair.1 = expires).is_some();
                assert_eq!(txn.set_ttl([key], ttl).unwrap(), exists);
                exists
            }
            _ => {
                let value = vec![b; LENGTHS[usize::from(b) % LENGTHS.len()]];
                match ttl {
                    Some(ttl) => txn.put_with_ttl([key], &value, ttl).unwrap(),
                    None => txn.put([key], &value).unwrap(),
                }
                state.insert(key, (value.into(), expires));
                true
            }
        }
    }

    fn write(&mut self, store: &Store, changes: &[[u8; 3]], commits: bool) -> bool {
        self.expire();
        let (mut state, mut effects) = (self.present(), 0);
        let result = store.update(|txn| {
            assert_eq!(txn.revision() as usize, self.states.len());
            effects = changes.iter().filter(|change| self.change(txn, &mut state, **change)).count();
            if commits { Ok(()) } else { Err(Error::EmptyKey) }
        });
        self.states.extend((commits && effects > 0 && !result.as_ref().is_err_and(is_full)).then_some(state));
        self.settle(store, if matches!(result, Err(Error::EmptyKey)) { Ok(()) } else { result })
    }

    /// Checks a past state, and that the changes since lead through all later ones.
    fn read(&self, store: &Store, back: u8) {
        let from = store.revision().saturating_sub(back.into()).max(store.oldest_revision());
        let mut state = self.states[from as usize].clone();
        check(&store.snapshot_at(from).unwrap(), &state);
        let mut watcher = store.watch_after(.., from).unwrap();
        let mut events = std::iter::from_fn(|| watcher.try_recv().unwrap()).peekable();
        for revision in from + 1..=store.revision() {
            while let Some(event) = events.next_if(|event| event.revision() == revision) {
                match event {
                    Event::Put(entry) => state.extend([pair(entry)]),
                    Event::Delete { key, .. } => assert!(state.remove(&key[0]).is_some()),
                }
            }
            assert!(state == self.states[revision as usize], "revision {revision}");
        }
        assert!(events.next().is_none());
    }

    fn set_faults(&mut self, faults: Faults) {
        self.is_limited = faults.space_bytes.is_some();
        self.is_failing |= faults.write_error + faults.sync_error > 0.0;
        self.disk.set_faults(faults);
    }

    /// Opens the store, and runs steps until it stops or is closed.
    fn run(&mut self, settings: u8, steps: &mut impl Iterator<Item = [u8; 3]>) {
        let limit = |bit: u8, low| if settings & bit == 0 { u64::MAX } else { low };
        self.expire();
        let store =
            Store::open_with("db", self.options().history(limit(1, 2)).history_bytes(limit(2, 0))).unwrap();
        let (mut goes_on, mut changes, mut held) = (self.settle(&store, Ok(())), Vec::new(), None);
        while goes_on && let Some([kind, a, b]) = steps.next() {
            assert!(store.get([a % KEYS]).unwrap().map(pair) == self.present().remove_entry(&(a % KEYS)));
            match kind % 16 {
                kind @ 0..3 => changes.push([kind, a, b]),
                kind @ 3..8 => {
                    changes.push([kind - 3, a, b]);
                    goes_on = self.write(&store, &std::mem::take(&mut changes), kind != 7);
                }
                8 => {
                    self.expire();
                    goes_on = self.settle(&store, store.maintain());
                }
                9 => self.millis.store((a % 32).into(), Relaxed),
                10 => self.read(&store, a),
                11 => match held.take() {
                    Some((snapshot, state)) => check(&snapshot, &state),
                    None => held = Some((store.snapshot(), self.present())),
                },
                12 => {
                    let space_bytes = Some(self.disk.used_bytes() + 4096 * u64::from(a));
                    self.set_faults(Faults { space_bytes, ..Faults::default() });
                }
                13 => {
                    let [write_error, sync_error] = [a, b].map(|rate| f64::from(rate % 4) / 8.0);
                    self.set_faults(Faults { write_error, sync_error, ..Faults::default() });
                }
                14 => {
                    self.is_failing = true;
                    self.disk.crash_at(self.disk.changes() + 1 + u64::from(a % 32));
                }
                _ if a % 2 == 0 => return,
                _ => return self.disk.cut_power(),
            }
        }
    }

    /// Finds out which revisions are left, without a change of the disk.
    fn recover(&mut self, seed: u8) {
        self.disk = match self.disk.is_crashed() || seed % 2 == 1 {
            true => self.disk.after_power_cut(seed.into()),
            false => self.disk.fork(seed.into()).unwrap(),
        };
        self.is_failing = false;
        self.set_faults(Faults::default());
        let changes = self.disk.changes();
        let store = Store::open_with("db", self.options().read_only()).unwrap();
        self.accept(&store);
        check(&store.snapshot(), &self.present());
        store.verify().unwrap();
        assert_eq!(self.disk.changes(), changes);
    }
}

fn is_full(error: &Error) -> bool {
    error.io_kind() == Some(ErrorKind::StorageFull)
}

pub(crate) fn run(input: &[u8]) {
    let mut steps = input.as_chunks().0.iter().copied().take(STEPS_MAX);
    let mut model = Model {
        disk: SimDisk::new(1),
        millis: Arc::default(),
        states: vec![State::new(); 2],
        durable: 1,
        is_limited: false,
        is_failing: false,
    };
    while let Some([settings, seed, _]) = steps.next() {
        model.run(settings, &mut steps);
        model.recover(seed);
    }
}

//! Compares the store with a list of all its states, for calls in any order and a power cut at each write.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::{Duration, UNIX_EPOCH};

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};
use stanchion_store::disk::SimDisk;
use stanchion_store::{Entry, Error, Event, Keys, Result, Snapshot, Store, Transaction};

use crate::Clock;

const KEYS: [&str; 7] = ["", "\0", "a", "a\0", "ab", "b", "c"];
const HISTORY: u64 = 5;

/// A selection of keys, and a second description of it.
#[derive(Clone, Copy, Debug)]
struct Selection(u8, &'static str, &'static str);

impl Selection {
    fn keys(self) -> Keys {
        let Self(form, a, b) = self;
        [
            Keys::one(a),
            Keys::prefix(a),
            (a..b).into(),
            (a..=b).into(),
            (a..).into(),
            (..b).into(),
            (..=b).into(),
            (..).into(),
            (Excluded(a), Included(b)).into(),
            (Excluded(a), Unbounded).into(),
            (Included(a), Excluded(b)).into(),
        ][usize::from(form)]
        .clone()
    }

    fn contains(self, key: &str) -> bool {
        let Self(form, a, b) = self;
        [
            key == a,
            key.starts_with(a),
            a <= key && key < b,
            a <= key && key <= b,
            a <= key,
            key < b,
            key <= b,
            true,
            a < key && key <= b,
            a < key,
            a <= key && key < b,
        ][usize::from(form)]
    }
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Put { key: &'static str, len: usize, ttl: Option<u64> },
    SetTtl(&'static str, Option<u64>),
    Delete(&'static str),
    DeleteRange(Selection),
}

#[derive(Clone, Debug)]
enum Step {
    Write {
        changes: Vec<Change>,
        commit: bool,
    },
    /// Writes enough revisions for a compaction.
    Churn,
    Clock(u64),
    Maintain,
    Restart,
    /// Reads at a revision `back` from the next one, from the ends that the bits of `ends` choose.
    Read {
        keys: Selection,
        back: u64,
        ends: u8,
    },
    Hold,
}

fn selection() -> impl Strategy<Value = Selection> {
    (0..11_u8, select(&KEYS[..]), select(&KEYS[..])).prop_map(|(form, a, b)| Selection(form, a, b))
}

fn step(churn: u32) -> impl Strategy<Value = Step> {
    let len = select(vec![0, 1, 10, 5000]);
    let change = prop_oneof![
        8 => (select(&KEYS[..]), len, prop::option::of(0..5_u64)).prop_map(|(key, len, ttl)| Change::Put { key, len, ttl }),
        2 => (select(&KEYS[..]), prop::option::of(0..5_u64)).prop_map(|(key, ttl)| Change::SetTtl(key, ttl)),
        1 => select(&KEYS[..]).prop_map(Change::Delete),
        1 => selection().prop_map(Change::DeleteRange),
    ];
    prop_oneof![
        12 => (prop::collection::vec(change, 0..5), prop::bool::weighted(0.9)).prop_map(|(changes, commit)| Step::Write { changes, commit }),
        churn => Just(Step::Churn),
        3 => (0..20_u64).prop_map(Step::Clock),
        6 => select(vec![Step::Maintain, Step::Maintain, Step::Restart, Step::Hold]),
        6 => (selection(), 0..12_u64, any::<u8>()).prop_map(|(keys, back, ends)| Step::Read { keys, back, ends }),
    ]
}

/// The value and the deadline of each key.
type State = BTreeMap<String, (Vec<u8>, Option<u64>)>;

fn pair(entry: Entry) -> (String, (Vec<u8>, Option<u64>)) {
    let deadline = entry.expires.map(|time| time.duration_since(UNIX_EPOCH).unwrap().as_millis() as u64);
    (String::from_utf8(entry.key.into()).unwrap(), (entry.value.into(), deadline))
}

fn contents(snapshot: &Snapshot) -> State {
    let state: State = snapshot.range(..).map(|entry| pair(entry.unwrap())).collect();
    assert_eq!(snapshot.count(..).unwrap(), state.len());
    state
}

struct Model {
    /// The state at each revision. Position 0 is unused.
    states: Vec<State>,
    /// The newest revision that a call has confirmed.
    durable: u64,
    now: u64,
    clock: Clock,
}

impl Model {
    fn new() -> Self {
        Self { states: vec![State::new(); 2], durable: 1, now: 0, clock: Clock::default() }
    }

    fn last(&self) -> State {
        self.states[self.states.len() - 1].clone()
    }

    /// The durable state without its expired keys.
    fn present(&self) -> State {
        let mut state = self.states[self.durable as usize].clone();
        state.retain(|_, (_, deadline)| deadline.is_none_or(|time| time > self.now));
        state
    }

    fn confirm(&mut self) {
        self.durable = self.states.len() as u64 - 1;
    }

    fn expire(&mut self) {
        let mut state = self.last();
        if state.extract_if(.., |_, (_, deadline)| deadline.is_some_and(|time| time <= self.now)).count() > 0
        {
            self.states.push(state);
        }
    }

    fn open(&mut self, disk: &SimDisk) -> Result<Store> {
        self.expire();
        let store = Store::open_with("db", self.clock.options(disk).history(HISTORY))?;
        self.confirm();
        Ok(store)
    }

    /// Makes one change in both. Returns whether it has an effect.
    fn change(&self, txn: &mut Transaction<'_>, state: &mut State, change: Change) -> bool {
        match change {
            Change::Put { key, len, ttl } => {
                let value = vec![self.states.len() as u8; len];
                let result = match ttl {
                    Some(ttl) => txn.put_with_ttl(key, &value, Duration::from_millis(ttl)),
                    None => txn.put(key, &value),
                };
                assert_eq!(matches!(result, Err(Error::EmptyKey)), key.is_empty());
                state.extend(
                    result.ok().map(|()| (key.to_owned(), (value, ttl.map(|ttl| (self.now + ttl).max(1))))),
                );
                assert_eq!(txn.get(key).unwrap().map(|entry| pair(entry).1).as_ref(), state.get(key));
                !key.is_empty()
            }
            Change::SetTtl(key, ttl) => {
                let exists =
                    state.get_mut(key).map(|pair| pair.1 = ttl.map(|ttl| (self.now + ttl).max(1))).is_some();
                assert_eq!(txn.set_ttl(key, ttl.map(Duration::from_millis)).unwrap(), exists);
                exists
            }
            Change::Delete(key) => {
                let existed = state.remove(key).is_some();
                assert_eq!(txn.delete(key).unwrap(), existed);
                existed
            }
            Change::DeleteRange(keys) => {
                let removed: Vec<_> = state.extract_if(.., |key, _| keys.contains(key)).collect();
                for limit in [0, 2, usize::MAX] {
                    let last = txn.range_rev(keys.keys(), limit).unwrap();
                    assert!(last.into_iter().map(pair).eq(removed.iter().rev().take(limit).cloned()));
                    assert!(
                        txn.range(keys.keys(), limit)
                            .unwrap()
                            .into_iter()
                            .map(pair)
                            .eq(removed.iter().take(limit).cloned())
                    );
                }
                assert_eq!(
                    (txn.count(keys.keys()).unwrap(), txn.delete_range(keys.keys()).unwrap()),
                    (removed.len(), removed.len())
                );
                !removed.is_empty()
            }
        }
    }

    fn write(&mut self, store: &Store, changes: &[Change], commit: bool) -> Result<()> {
        self.expire();
        let (mut txn, mut state) = (store.begin()?, self.last());
        assert_eq!(txn.revision(), self.states.len() as u64);
        let effects = changes.iter().filter(|change| self.change(&mut txn, &mut state, **change)).count();
        assert!(
            matches!(store.put("k", "v"), Err(Error::TransactionOpen))
                && matches!(store.maintain(), Err(Error::TransactionOpen))
        );
        assert_eq!(contents(&store.snapshot()), self.present());
        if commit {
            self.states.extend((effects > 0).then_some(state));
            assert_eq!(txn.commit()?, self.states.len() as u64 - 1);
            self.confirm();
        }
        Ok(())
    }

    fn read(&self, store: &Store, keys: Selection, revision: u64, ends: u8) {
        let selected = |revision: u64| -> State {
            self.states[revision as usize].clone().into_iter().filter(|(key, _)| keys.contains(key)).collect()
        };
        let snapshot = match store.snapshot_at(revision) {
            Err(Error::Future { .. }) => return assert!(revision > self.durable),
            Err(Error::Compacted { oldest, .. }) => {
                return assert!(revision < oldest && oldest + HISTORY <= self.states.len() as u64);
            }
            snapshot => snapshot.unwrap(),
        };
        let (mut range, mut expected) = (snapshot.range(keys.keys()), selected(revision).into_iter());
        assert_eq!(snapshot.count(keys.keys()).unwrap(), expected.len());
        for bit in 0..8 {
            let (found, expected) = if ends >> bit & 1 == 0 {
                (range.next(), expected.next())
            } else {
                (range.next_back(), expected.next_back())
            };
            assert_eq!(found.map(|entry| pair(entry.unwrap())), expected);
        }

        let events: Vec<_> = store.history(keys.keys(), revision).unwrap().map(Result::unwrap).collect();
        let mut watcher = store.watch_after(keys.keys(), revision).unwrap();
        assert!(std::iter::from_fn(|| watcher.try_recv().unwrap()).eq(events.iter().cloned()));
        assert_eq!(watcher.revision(), self.durable);
        let (mut state, mut events) = (selected(revision), events.into_iter().peekable());
        for revision in revision + 1..=self.durable {
            while let Some(event) = events.next_if(|event| event.revision() == revision) {
                match event {
                    Event::Put(entry) => state.extend([pair(entry)]),
                    Event::Delete { key, .. } => {
                        assert!(state.remove(str::from_utf8(&key).unwrap()).is_some())
                    }
                }
            }
            assert_eq!(state, selected(revision));
        }
        assert_eq!(events.next(), None);
    }

    fn run(&mut self, disk: &SimDisk, steps: &[Step]) -> Result<()> {
        let (mut store, mut held) = (self.open(disk)?, Vec::new());
        for step in steps {
            match step {
                Step::Write { changes, commit } => self.write(&store, changes, *commit)?,
                Step::Churn => (0..70).try_for_each(|len| {
                    self.write(&store, &[Change::Put { key: "c", len, ttl: None }], true)
                })?,
                Step::Clock(now) => {
                    self.now = *now;
                    self.clock.set(*now);
                }
                Step::Maintain | Step::Restart => {
                    self.expire();
                    store.maintain()?;
                    self.confirm();
                }
                Step::Read { keys, back, ends } => {
                    self.read(&store, *keys, (self.durable + 1).saturating_sub(*back), *ends)
                }
                Step::Hold => held.push((store.snapshot(), self.present())),
            }
            assert_eq!(store.revision(), self.durable);
            assert_eq!(store.get("a").unwrap().map(|entry| pair(entry).1).as_ref(), self.present().get("a"));
            assert!(held.iter().all(|(snapshot, state)| contents(snapshot) == *state));
            if matches!(step, Step::Restart) {
                held.clear();
                drop(store);
                store = self.open(disk)?;
            }
        }
        Ok(())
    }

    /// Checks that the store has a whole transaction that is not older than the confirmed one.
    fn check_survivor(&self, disk: &SimDisk) {
        let store = crate::open(disk, HISTORY).unwrap();
        assert!(store.revision() >= self.durable, "{} instead of {}", store.revision(), self.durable);
        for revision in store.revision().saturating_sub(HISTORY)..=store.revision() {
            assert_eq!(contents(&store.snapshot_at(revision).unwrap()), self.states[revision as usize]);
        }
        store.put("more", "work").and_then(|_| store.maintain()).and_then(|()| store.verify()).unwrap();
    }
}

fn cases(usual: u32) -> Config {
    let factor = std::env::var("STANCHION_SOAK").ok().and_then(|text| text.parse().ok());
    let rng_seed = if factor.is_some() { RngSeed::Random } else { RngSeed::Fixed(1) };
    Config { cases: usual * factor.unwrap_or(1), rng_seed, failure_persistence: None, ..Config::default() }
}

proptest! {
    #![proptest_config(cases(40))]
    #[test]
    fn it_behaves_as_a_list_of_states(steps in prop::collection::vec(step(1), 1..60), seed: u64) {
        let (disk, mut model) = (SimDisk::new(seed), Model::new());
        model.run(&disk, &steps).unwrap();
        model.check_survivor(&disk.after_power_cut(seed));
    }
}

proptest! {
    #![proptest_config(cases(3))]
    #[test]
    fn a_power_cut_at_each_write_loses_nothing(steps in prop::collection::vec(step(0), 15..25)) {
        let whole = SimDisk::new(1);
        Model::new().run(&whole, &steps).unwrap();
        for change in 1..=whole.changes() {
            let (disk, mut model) = (SimDisk::new(change), Model::new());
            disk.crash_at(change);
            prop_assert!(matches!(model.run(&disk, &steps), Err(Error::Io(_))));
            model.check_survivor(&disk.after_power_cut(change));
        }
    }
}

//! Writers of v2 and v3 and the removal of expired nodes share a simulated store.
//!
//! Between the read and the transaction of a writer, others may write. A seed determines every choice.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng as _};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::compare::{CompareResult, TargetUnion};
use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_api::mvccpb::event::EventType;
use stanchion_api::mvccpb::{Event as Changed, KeyValue};

use crate::changes::Changes;
use crate::expiry::{Deadlines, expire};
use crate::node::Event;
use crate::path::Path;
use crate::record::Action;
use crate::store::Directories;
use crate::write::{Operation, Seen, Write, decide};

const SECOND: i64 = 1_000_000_000;

/// A v3 store without history.
#[derive(Default)]
struct Model {
    revision: i64,
    keys: BTreeMap<Bytes, KeyValue>,
}

impl Model {
    fn range(&self, key: &Bytes, range_end: &Bytes) -> Vec<KeyValue> {
        if range_end.is_empty() {
            return self.keys.get(key).cloned().into_iter().collect();
        }
        self.keys.range(key.clone()..range_end.clone()).map(|(_, kv)| kv.clone()).collect()
    }

    fn see(&self, path: &Path) -> Seen {
        self.see_with(path, Directories::All).unwrap()
    }

    fn see_with(&self, path: &Path, directories: Directories) -> Option<Seen> {
        let ranges = directories.ranges(path, true).into_iter();
        let answers = ranges.map(|range| self.range(&range.key, &range.range_end));
        directories.seen(path, self.revision, answers)
    }

    fn holds(&self, compare: &pb::Compare) -> bool {
        let (of, revision): (fn(&KeyValue) -> i64, _) = match compare.target_union {
            Some(TargetUnion::ModRevision(revision)) => (|kv| kv.mod_revision, revision),
            Some(TargetUnion::CreateRevision(revision)) => (|kv| kv.create_revision, revision),
            _ => panic!("{compare:?}"),
        };
        let mut found = self.range(&compare.key, &compare.range_end);
        if found.is_empty() {
            found.push(KeyValue::default());
        }
        found.iter().all(|kv| match compare.result() {
            CompareResult::Equal => of(kv) == revision,
            CompareResult::Greater => of(kv) > revision,
            other => panic!("{other:?}"),
        })
    }

    /// Returns the changes, or `None` if a compare fails.
    fn apply(&mut self, transaction: &pb::TxnRequest) -> Option<Vec<Changed>> {
        if !transaction.compare.iter().all(|compare| self.holds(compare)) {
            return None;
        }
        let revision = self.revision + 1;
        let mut changes: Vec<Changed> = Vec::new();
        for op in &transaction.success {
            match op.request.as_ref().unwrap() {
                Request::RequestPut(put) => {
                    let kv = KeyValue {
                        key: put.key.clone(),
                        value: put.value.clone(),
                        create_revision: self.keys.get(&put.key).map_or(revision, |kv| kv.create_revision),
                        mod_revision: revision,
                        ..Default::default()
                    };
                    let prev_kv = self.keys.insert(put.key.clone(), kv.clone());
                    changes.push(Changed { r#type: EventType::Put.into(), kv: Some(kv), prev_kv });
                }
                Request::RequestDeleteRange(delete) => {
                    for kv in self.range(&delete.key, &delete.range_end) {
                        let prev_kv = self.keys.remove(&kv.key);
                        let kv = KeyValue { key: kv.key, mod_revision: revision, ..Default::default() };
                        changes.push(Changed { r#type: EventType::Delete.into(), kv: Some(kv), prev_kv });
                    }
                }
                other => panic!("{other:?}"),
            }
        }
        let mut written: Vec<_> = changes.iter().map(|change| &change.kv.as_ref().unwrap().key).collect();
        written.sort();
        assert!(written.windows(2).all(|pair| pair[0] != pair[1]), "etcd refuses to write a key twice");
        self.revision += i64::from(!changes.is_empty());
        Some(changes)
    }
}

/// A transaction that was decided on and is not applied yet.
enum Pending {
    Write(Write, pb::TxnRequest),
    Expiry(Path, pb::TxnRequest),
}

struct Simulation {
    random: Xoshiro256PlusPlus,
    model: Model,
    deadlines: Deadlines,
    pending: Vec<Pending>,
    now: i64,
    /// Last name that POST gave in each directory.
    last_names: HashMap<Path, Path>,
    /// Numbers of successful writes, failed ones and removals.
    counts: [u32; 3],
}

impl Simulation {
    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    fn path(&mut self) -> Path {
        let mut path = Path::root();
        for _ in 0..=self.below(3) {
            path = path.join([&b"a"[..], b"b", b"_h"][self.below(3) as usize]);
        }
        path
    }

    fn write(&mut self) -> Write {
        const OPERATIONS: [Operation; 8] = [
            Operation::Plain(Action::Set),
            Operation::Plain(Action::Set),
            Operation::Plain(Action::Create),
            Operation::Plain(Action::Update),
            Operation::Plain(Action::CompareAndSwap),
            Operation::Plain(Action::Delete),
            Operation::Plain(Action::CompareAndDelete),
            Operation::CreateInOrder,
        ];
        let operation = OPERATIONS[self.below(8) as usize];
        let path = self.path();
        let compares =
            matches!(operation, Operation::Plain(Action::CompareAndSwap | Action::CompareAndDelete));
        let node = self.model.see(&path).node.filter(|_| compares);
        Write {
            operation,
            dir: self.chance(30),
            recursive: self.chance(20),
            prev_value: None,
            prev_index: node.map_or(0, |node| node.modified.unsigned_abs()),
            value: if self.chance(90) { self.below(5).to_string().into() } else { Bytes::new() },
            refresh: self.chance(10),
            expires: self.chance(40).then(|| self.now + self.random.next_u64() as i64 % (3 * SECOND)),
            time: self.now,
            path,
        }
    }

    fn step(&mut self) {
        self.now += (self.below(200) * 1_000_000) as i64;
        match self.below(10) {
            0..4 => {
                let write = self.write();
                let guess = self.model.see_with(&write.path, Directories::Guessed);
                let guess = guess.filter(|_| self.chance(50));
                let seen = guess.unwrap_or_else(|| self.model.see(&write.path));
                if let Ok(change) = decide(&write, &seen) {
                    self.pending.push(Pending::Write(write, change.transaction));
                }
            }
            4 => {
                for (path, expiring) in self.deadlines.due(self.now) {
                    let removal = expiring.removal(&path).filter(|_| self.chance(50));
                    let removal = removal.or_else(|| expire(&path, &self.model.see(&path), self.now));
                    if let Some(transaction) = removal {
                        self.pending.push(Pending::Expiry(path, transaction));
                    }
                }
            }
            5 => self.write_as_v3(),
            _ if self.pending.is_empty() => {}
            _ => {
                let index = self.below(self.pending.len() as u64) as usize;
                match self.pending.swap_remove(index) {
                    Pending::Write(write, transaction) => self.apply_write(&write, &transaction),
                    Pending::Expiry(path, transaction) => self.apply_expiry(&path, &transaction),
                }
            }
        }
    }

    fn write_as_v3(&mut self) {
        let key = self.path().key();
        let request = if self.chance(70) {
            Request::RequestPut(pb::PutRequest { key, value: "v3".into(), ..Default::default() })
        } else {
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })
        };
        let success = vec![pb::RequestOp { request: Some(request) }];
        let changed = self.model.apply(&pb::TxnRequest { success, ..Default::default() });
        self.follow(&changed.unwrap());
    }

    fn apply_write(&mut self, write: &Write, transaction: &pb::TxnRequest) {
        let seen = self.model.see(&write.path);
        let Some(changed) = self.model.apply(transaction) else {
            self.counts[1] += 1;
            return;
        };
        self.counts[0] += 1;
        let index = self.model.revision;
        assert_eq!(index, seen.revision + 1);
        let event = self.follow(&changed).expect("one event");
        assert_eq!(event.index, index);
        // The decision on the old state must hold for the current one.
        let expected = decide(write, &seen).expect("the conditions hold").event(index).unwrap();
        if write.operation == Operation::CreateInOrder {
            let name = event.node.path.clone();
            let last = self.last_names.insert(write.path.clone(), name.clone());
            assert!(last.is_none_or(|last| last < name), "{name:?}");
            assert_eq!(event.node.value, expected.node.value);
        } else if seen.has_directory_record || seen.node.as_ref().is_none_or(|node| !node.dir) {
            assert_eq!(Event { time: expected.time, ..event.clone() }, expected);
        } else {
            // The indexes of a directory without a record are those of its first key, which may have changed since.
            assert_eq!((event.action, event.node.dir), (expected.action, expected.node.dir));
        }
        let now = self.model.see(&event.node.path).node;
        if event.action.removes() && event.node.dir {
            return self.check_removed_directory(&write.path, seen.key_revision);
        }
        assert_eq!(now.is_none(), event.action.removes());
        if let Some(node) = now.filter(|node| !node.dir) {
            assert_eq!(node, event.node, "watchers see what readers see");
        }
    }

    fn apply_expiry(&mut self, path: &Path, transaction: &pb::TxnRequest) {
        let Seen { node: before, key_revision, .. } = self.model.see(path);
        let Some(changed) = self.model.apply(transaction) else { return };
        let after = self.model.see(path).node;
        if let Some(event) = self.follow(&changed) {
            assert_eq!(event.action, Action::Expire);
            let expired = event.before.expect("a node has expired");
            assert!(expired.expires.expect("it had a TTL") <= self.now, "{expired:?}");
            let is_hidden = before.as_ref().is_some_and(|node| node.dir && !expired.dir);
            if is_hidden {
                assert_eq!(after, before, "v3 clients have written below the file");
            } else if expired.dir {
                assert_eq!(before, Some(expired));
                self.check_removed_directory(path, key_revision);
            } else {
                assert_eq!((before, after), (Some(expired), None));
            }
            self.counts[2] += 1;
        } else {
            assert_eq!(after, before, "only an old record was removed");
        }
    }

    /// Only a file that the directory has hidden remains. `key_revision` is its revision, or 0.
    fn check_removed_directory(&self, path: &Path, key_revision: i64) {
        let seen = self.model.see(path);
        assert_eq!(seen.key_revision, key_revision);
        assert_eq!(seen.node.map(|node| node.dir), (key_revision != 0).then_some(false));
        assert!(seen.is_empty);
    }

    /// Processes changes as a member does. Returns the event of a write through v2.
    fn follow(&mut self, changed: &[Changed]) -> Option<Event> {
        let changes = Changes::new(self.model.revision, changed, self.now);
        changes.expiries.into_iter().for_each(|(path, expires)| self.deadlines.set(path, expires));
        let event = changes.events.into_iter().next();
        if let Some(removed) = event.as_ref().filter(|event| event.action.removes() && event.node.dir) {
            // A directory that is created again can continue with any name.
            let path = &removed.node.path;
            self.last_names.retain(|of, _| of != path && path.relative(of.as_bytes()).is_none());
        }
        event
    }
}

/// A write takes effect only if its decision holds for the current state, and a node expires only after its own time.
#[test]
#[expect(clippy::print_stderr, reason = "a failed test shows its seed")]
fn concurrent_writers_and_expiry_agree() {
    let mut counts = [0; 3];
    for seed in 0..100 {
        let mut simulation = Simulation {
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            model: Model { revision: 1, ..Model::default() },
            deadlines: Deadlines::default(),
            pending: Vec::new(),
            now: SECOND,
            last_names: HashMap::new(),
            counts: [0; 3],
        };
        eprintln!("seed {seed}");
        for _ in 0..500 {
            simulation.step();
        }
        counts = [0, 1, 2].map(|kind| counts[kind] + simulation.counts[kind]);
    }
    assert!(counts.iter().all(|count| *count > 100), "{counts:?}");
}

//! A target in memory that fails at the operations that a random stream selects.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_backup::target::{Listed, Result, Target, TargetError};

/// Number of names in a part of a listing.
const PAGE: usize = 1000;

/// Objects in memory.
pub(crate) struct Memory {
    state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) objects: BTreeMap<String, Bytes>,
    random: Xoshiro256PlusPlus,
    /// Of 100 operations, so many fail.
    pub(crate) failures: u64,
    /// Number of operations so far.
    pub(crate) requests: u64,
    /// So many of the next writes report success and store nothing.
    pub(crate) lost_writes: u64,
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memory")
    }
}

impl Memory {
    pub(crate) fn new(seed: u64) -> Memory {
        let random = Xoshiro256PlusPlus::seed_from_u64(seed);
        Memory {
            state: Mutex::new(State {
                objects: BTreeMap::new(),
                random,
                failures: 0,
                requests: 0,
                lost_writes: 0,
            }),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The sorted names that contain `part`.
    pub(crate) fn names(&self, part: &str) -> Vec<String> {
        self.state().objects.keys().filter(|name| name.contains(part)).cloned().collect()
    }

    /// Changes one bit of an object.
    pub(crate) fn damage(&self, name: &str) {
        let mut state = self.state();
        let mut object = state.objects[name].to_vec();
        let middle = object.len() / 2;
        object[middle] ^= 1;
        state.objects.insert(name.to_owned(), object.into());
    }

    /// Runs an operation, or fails before or after it.
    fn run<T>(&self, operation: &'static str, name: &str, run: impl FnOnce(&mut State) -> T) -> Result<T> {
        let mut state = self.state();
        state.requests += 1;
        let fails = state.random.next_u64() % 100 < state.failures;
        let error = || TargetError { operation, place: name.to_owned(), cause: "simulated".to_owned() };
        if fails && state.random.next_u64().is_multiple_of(2) {
            return Err(error());
        }
        let result = run(&mut state);
        if fails { Err(error()) } else { Ok(result) }
    }
}

impl Target for Memory {
    fn put(&self, name: &str, object: Bytes) -> Result<()> {
        self.run("write", name, |state| match state.lost_writes.checked_sub(1) {
            Some(left) => state.lost_writes = left,
            None => _ = state.objects.entry(name.to_owned()).or_insert(object),
        })
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let found = self.run("read", name, |state| state.objects.get(name).cloned())?;
        found.ok_or_else(|| TargetError {
            operation: "read",
            place: name.to_owned(),
            cause: "missing".to_owned(),
        })
    }

    fn list_part(&self, folder: &str, after: &str) -> Result<Listed> {
        self.run("list", folder, |state| {
            let following = state.objects.range(folder.max(after).to_owned()..).map(|(name, _)| name);
            let names = following.filter(|name| *name != after).take_while(|name| name.starts_with(folder));
            let names: Vec<String> = names.take(PAGE).cloned().collect();
            Listed { has_more: names.len() == PAGE, names }
        })
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.run("delete", name, |state| _ = state.objects.remove(name))
    }
}

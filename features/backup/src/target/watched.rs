//! A target whose running operation other threads can see. An operation that hangs cannot be interrupted.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Listed, Result, Target};

/// An operation on a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The operation, such as `write`.
    pub name: &'static str,
    /// The time of its start.
    pub since: Instant,
}

/// A target that some threads use and others observe.
#[derive(Debug)]
pub struct Watched {
    target: Arc<dyn Target>,
    running: Mutex<Vec<Operation>>,
}

impl Watched {
    /// Wraps a target.
    #[must_use]
    pub fn new(target: Arc<dyn Target>) -> Watched {
        Watched { target, running: Mutex::default() }
    }

    /// The oldest running operation.
    pub fn running(&self) -> Option<Operation> {
        self.running.lock().first().copied()
    }

    fn run<T>(&self, name: &'static str, operation: impl FnOnce(&dyn Target) -> T) -> T {
        let own = Operation { name, since: Instant::now() };
        self.running.lock().push(own);
        let result = operation(&*self.target);
        let mut running = self.running.lock();
        if let Some(place) = running.iter().position(|operation| *operation == own) {
            running.remove(place);
        }
        result
    }
}

impl Target for Watched {
    fn put(&self, name: &str, object: Bytes) -> Result<()> {
        self.run("write", |target| target.put(name, object))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.run("read", |target| target.get(name))
    }

    fn list_part(&self, folder: &str, after: &str) -> Result<Listed> {
        self.run("list", |target| target.list_part(folder, after))
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.run("delete", |target| target.delete(name))
    }
}

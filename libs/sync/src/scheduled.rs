//! The locks of this crate for tests with controlled thread schedules. `shuttle` switches threads at each call.

use shuttle::sync::{self, MutexGuard, TryLockError};

/// A panic while a lock is held ends the test, so poisoning needs no handling.
const PANICKED: &str = "no thread has panicked";

/// A mutual exclusion lock.
#[derive(Debug)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex around `value`.
    pub fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    /// Blocks until the mutex is free, and locks it.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect(PANICKED)
    }

    /// Locks the mutex if it is free. Returns `None` otherwise.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(guard),
            Err(TryLockError::WouldBlock) => None,
            Err(TryLockError::Poisoned(_)) => panic!("{PANICKED}"),
        }
    }
}

/// A condition variable.
#[derive(Debug, Default)]
pub struct Condvar(sync::Condvar);

impl Condvar {
    /// A condition variable on which no thread waits.
    #[must_use]
    pub fn new() -> Self {
        Self(sync::Condvar::new())
    }

    /// Unlocks, blocks until a notification, and locks again.
    pub fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        self.0.wait(guard).expect(PANICKED)
    }

    /// Wakes one waiting thread.
    pub fn notify_one(&self) {
        self.0.notify_one();
    }
}

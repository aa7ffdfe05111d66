//! Password hashing with bcrypt on dedicated threads.
//!
//! A hash takes tens of milliseconds of CPU time by design. There is one thread for every two processors, so that
//! many concurrent logins hardly delay other requests.

use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::sync::{Arc, OnceLock};
use std::thread;

use bcrypt::Version;
use bytes::Bytes;
use stanchion_sync::Mutex;
use tokio::sync::oneshot;
use tonic::Code;

use stanchion_member::refusal::{RpcError, STOPPED, TOO_MANY_REQUESTS};

/// Maximum number of requests that wait for a thread. Further ones are rejected. Those of clients wait in
/// their own queue before, and do not reach it.
const WAITING_MAX: usize = 10_000;

/// Maximum length of a password in bytes. bcrypt ignores the rest, and etcd rejects longer passwords.
const PASSWORD_MAX: usize = 72;
const TOO_LONG: RpcError = RpcError::fixed(Code::Unknown, "bcrypt: password length exceeds 72 bytes");

type Job = Box<dyn FnOnce() + Send>;

/// A bounded pool of threads that hash passwords. The threads start with the first password.
#[derive(Debug)]
pub struct Passwords {
    cost: u32,
    jobs: OnceLock<SyncSender<Job>>,
}

impl Passwords {
    /// A pool that hashes with `cost`, the binary logarithm of the number of rounds.
    pub fn new(cost: u32) -> Passwords {
        Passwords { cost, jobs: OnceLock::new() }
    }

    /// Hashes a new password. Returns the text to store.
    pub async fn hash(&self, password: String) -> Result<String, RpcError> {
        if password.len() > PASSWORD_MAX {
            return Err(TOO_LONG);
        }
        let cost = self.cost;
        self.run(move || {
            let parts = bcrypt::hash_with_result(password, cost).map_err(RpcError::unknown)?;
            Ok(parts.format_for_version(Version::TwoA))
        })
        .await?
    }

    /// Whether a password matches a stored hash. An invalid hash matches no password.
    pub async fn verify(&self, password: String, stored: Bytes) -> Result<bool, RpcError> {
        self.run(move || {
            std::str::from_utf8(&stored).is_ok_and(|stored| bcrypt::verify(password, stored).unwrap_or(false))
        })
        .await
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, RpcError> {
        let (done, result) = oneshot::channel();
        let job = Box::new(move || {
            // Skip the work if the client has disconnected.
            if !done.is_closed() {
                let _ = done.send(work());
            }
        });
        match self.jobs.get_or_init(start).try_send(job) {
            Ok(()) => result.await.map_err(|_| STOPPED),
            Err(TrySendError::Full(_)) => Err(TOO_MANY_REQUESTS),
            Err(TrySendError::Disconnected(_)) => Err(STOPPED),
        }
    }
}

/// Returns the number of threads: one for every two processors.
pub(crate) fn threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from).div_ceil(2)
}

/// Starts the threads. They end when the pool is dropped.
fn start() -> SyncSender<Job> {
    let (jobs, waiting) = mpsc::sync_channel(WAITING_MAX);
    let waiting = Arc::new(Mutex::new(waiting));
    for _ in 0..threads() {
        let waiting = waiting.clone();
        let started = thread::Builder::new().name("passwords".to_owned()).spawn(move || serve(&waiting));
        if let Err(error) = started {
            tracing::error!(%error, "cannot start a thread for passwords");
        }
    }
    jobs
}

fn serve(waiting: &Mutex<Receiver<Job>>) {
    loop {
        let next = waiting.lock().recv();
        match next {
            Ok(job) => job(),
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hashes_have_the_form_of_go_and_verify() {
        let passwords = Passwords::new(4);
        let stored = passwords.hash("pass".into()).await.unwrap();
        assert!(stored.starts_with("$2a$04$"), "{stored}");
        assert!(passwords.verify("pass".into(), stored.clone().into()).await.unwrap());
        assert!(!passwords.verify("word".into(), stored.into()).await.unwrap());
        assert!(!passwords.verify(String::new(), Bytes::new()).await.unwrap());
        // Created with Go: bcrypt.GenerateFromPassword([]byte("pass"), 4).
        let go = Bytes::from_static(b"$2a$04$2kMzLpAvYpRIqmoZy0sN.ePkBi2QXvk/7J8B2CzOnOJygbpbqEjTW");
        assert!(passwords.verify("pass".into(), go).await.unwrap());
        let empty = passwords.hash(String::new()).await.unwrap();
        assert!(passwords.verify(String::new(), empty.into()).await.unwrap());
    }

    #[tokio::test]
    async fn passwords_above_72_bytes_are_refused() {
        let refused = Passwords::new(4).hash("p".repeat(73)).await.unwrap_err();
        assert_eq!(refused.message, "bcrypt: password length exceeds 72 bytes");
        Passwords::new(4).hash("p".repeat(72)).await.unwrap();
    }
}

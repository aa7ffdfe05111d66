//! Password hashing with bcrypt on tokio's blocking threads.
//!
//! A hash takes tens of milliseconds of CPU time by design. One hash runs for every two processors, so that
//! many concurrent logins hardly delay other requests.

use std::sync::Arc;
use std::thread;

use bcrypt::Version;
use bytes::Bytes;
use tokio::sync::Semaphore;
use tonic::Code;

use stanchion_member::refusal::{RpcError, STOPPED};

/// Maximum length of a password in bytes. bcrypt ignores the rest, and etcd rejects longer passwords.
const PASSWORD_MAX: usize = 72;
const TOO_LONG: RpcError = RpcError::fixed(Code::Unknown, "bcrypt: password length exceeds 72 bytes");

/// Hashes passwords, a limited number at a time. Clients wait in their own queue before.
#[derive(Debug)]
pub struct Passwords {
    cost: u32,
    running: Arc<Semaphore>,
}

impl Passwords {
    /// Hashes with `cost`, the binary logarithm of the number of rounds.
    pub fn new(cost: u32) -> Passwords {
        Passwords { cost, running: Arc::new(Semaphore::new(threads())) }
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
        let place = self.running.clone().acquire_owned().await.map_err(|_| STOPPED)?;
        // The work keeps its place also after its client has disconnected.
        let job = move || (work(), place).0;
        tokio::task::spawn_blocking(job).await.map_err(|_| STOPPED)
    }
}

/// Returns the number of threads: one for every two processors.
pub(crate) fn threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from).div_ceil(2)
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

//! Records the logins that a sick member may have missed, and the member that has them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use stanchion_member::Caller;
use stanchion_sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent lookups. They outlast their calls, so the limits of a connection do not bound their memory.
const LOOKUPS_MAX: usize = 1024;

/// The logins since the start of a sickness. One token TTL after its end, each token has been used here or has expired.
#[derive(Debug)]
pub(super) struct MissedLogins {
    gap: Mutex<Option<Gap>>,
    /// Spares the calls of a sound member the lock.
    has_gap: AtomicBool,
    lookups: Arc<Semaphore>,
}

impl Default for MissedLogins {
    fn default() -> MissedLogins {
        MissedLogins {
            gap: Mutex::default(),
            has_gap: AtomicBool::new(false),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Gap {
    /// The applied index at the start. A token has the index of its login, or the one before.
    applied: u64,
    substitute: u64,
    ended: Option<Instant>,
}

impl MissedLogins {
    /// Takes the present substitute and applied index.
    pub(super) fn follow(&self, substitute: Option<u64>, applied: u64, ttl: Duration) {
        self.update(ttl, |gap| match substitute {
            Some(substitute) => {
                Some(Gap { applied: gap.map_or(applied, |it| it.applied), substitute, ended: None })
            }
            None => gap.map(|it| Gap { ended: it.ended.or(Some(Instant::now())), ..it }),
        });
    }

    /// The member that has the login of `caller`, if this one may have missed it.
    pub(super) fn source(&self, caller: &Caller, ttl: Duration) -> Option<u64> {
        let (true, Caller::Token(token)) = (self.has_gap.load(Ordering::Relaxed), caller) else {
            return None;
        };
        let index: u64 = token.split_once('.')?.1.parse().ok()?;
        self.update(ttl, |gap| gap).filter(|it| index >= it.applied).map(|it| it.substitute)
    }

    /// Waits until another lookup may begin, and returns its [`source`](Self::source) at that time.
    pub(super) async fn begin_lookup(
        &self,
        caller: &Caller,
        ttl: Duration,
    ) -> Option<(u64, OwnedSemaphorePermit)> {
        let permit = self.lookups.clone().acquire_owned().await.ok()?;
        Some((self.source(caller, ttl)?, permit))
    }

    /// Forgets a former substitute that has not answered, so that no further call waits for it.
    pub(super) fn give_up(&self) {
        self.update(Duration::ZERO, |gap| gap);
    }

    fn update(&self, ttl: Duration, change: impl FnOnce(Option<Gap>) -> Option<Gap>) -> Option<Gap> {
        let mut gap = self.gap.lock();
        *gap = change(gap.filter(|it| it.ended.is_none_or(|ended| ended.elapsed() < ttl)));
        self.has_gap.store(gap.is_some(), Ordering::Relaxed);
        *gap
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_lookup_beyond_the_limit_waits_and_notices_a_failure_of_the_others() {
        let (logins, caller) = (MissedLogins::default(), Caller::from_token("a.7"));
        logins.follow(Some(1), 7, Duration::MAX);
        logins.follow(None, 9, Duration::MAX);
        let begin = || logins.begin_lookup(&caller, Duration::MAX);
        let running: Vec<_> = (0..LOOKUPS_MAX).map(|_| begin().now_or_never().unwrap().unwrap()).collect();
        let mut next = Box::pin(begin());
        assert!(next.as_mut().now_or_never().is_none());
        logins.give_up();
        drop(running);
        assert!(next.now_or_never().unwrap().is_none());
    }

    #[test]
    fn only_the_simple_tokens_since_a_recent_sickness_have_a_source() {
        let logins = MissedLogins::default();
        for (substitute, applied) in [(None, 3), (Some(1), 7), (None, 50), (Some(2), 60), (None, 90)] {
            logins.follow(substitute, applied, Duration::MAX);
        }
        let sources = |ttl| ["a.6", "a.7", "a.7.7"].map(|it| logins.source(&Caller::from_token(it), ttl));
        assert_eq!(sources(Duration::MAX), [None, Some(2), None]);
        assert_eq!(sources(Duration::ZERO), [None; 3]);
    }
}

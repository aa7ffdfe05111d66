//! The unsent bytes and the progress of a connection and of its streams.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use stanchion_sync::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::connection::transfers::COUNTED;

/// Bytes that a connection moves for each of its busy streams until all have had a turn.
const ROUND_BYTES: usize = 64 << 10;

/// The state of one connection's transfers.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// Bytes that only the connection's network can free.
    pub(super) held: AtomicUsize,
    /// Bytes that the socket has moved.
    pub(super) progress: AtomicUsize,
    /// The socket has refused the last write.
    is_congested: AtomicBool,
    /// Number of running HTTP/2 streams.
    pub(super) streams: AtomicUsize,
    /// Signals the first holding.
    pub(super) began: Notify,
    /// The streams that hold bytes, by the address of their account.
    holders: Mutex<HashMap<usize, Holder>>,
}

/// The state of one HTTP/2 stream's transfers.
#[derive(Debug, Default)]
pub(crate) struct StreamAccount {
    /// Bytes that the connection has taken from the stream.
    pub(super) progress: AtomicUsize,
    is_reset: AtomicBool,
    task: AtomicWaker,
}

impl StreamAccount {
    /// Whether the stream must end. Otherwise `waker` is woken when it must.
    pub(super) fn is_reset(&self, waker: &Waker) -> bool {
        self.task.register(waker);
        self.is_reset.load(Relaxed)
    }
}

#[derive(Debug)]
struct Holder {
    stream: Arc<StreamAccount>,
    held: usize,
    stall: Stall,
    /// The progress of the connection at the last progress of the stream.
    passed_since: usize,
}

impl Account {
    pub(crate) fn progress(&self, bytes: usize) {
        self.progress.fetch_add(bytes, Relaxed);
    }

    /// Notes the result of a write to the socket, and returns it.
    pub(super) fn written(&self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.is_congested.store(result.is_pending(), Relaxed);
        if let Poll::Ready(Ok(bytes)) = result {
            self.progress(bytes);
        }
        result
    }

    /// Resolves when the connection has made no progress for `patience`.
    pub(crate) async fn paused(&self, patience: Duration) {
        let mut stall = Stall::at(&self.progress);
        while !stall.has_lasted() {
            sleep(patience / Stall::CHECKS).await;
            stall.check(&self.progress);
        }
    }

    pub(super) fn hold(&self, stream: &Arc<StreamAccount>, bytes: usize) {
        let (stall, passed_since) = (Stall::at(&stream.progress), self.progress.load(Relaxed));
        let new = || Holder { stream: stream.clone(), held: 0, stall, passed_since };
        self.holders.lock().entry(Arc::as_ptr(stream).addr()).or_insert_with(new).held += bytes;
    }

    pub(super) fn release(&self, stream: &Arc<StreamAccount>, bytes: usize) {
        let (mut holders, address) = (self.holders.lock(), Arc::as_ptr(stream).addr());
        match holders.get_mut(&address) {
            Some(holder) if holder.held > bytes => holder.held -= bytes,
            _ => _ = holders.remove(&address),
        }
    }

    /// Notes the progress of the streams since the last check.
    pub(super) fn check_streams(&self) {
        for holder in self.holders.lock().values_mut() {
            if holder.stall.check(&holder.stream.progress) {
                holder.passed_since = self.progress.load(Relaxed);
            }
        }
    }

    /// Whether the reset of a stream would reach the client. HAProxy stops reading all streams if one of its clients pauses.
    pub(super) fn can_reset(&self) -> bool {
        !self.is_congested.load(Relaxed)
            && self.holders.lock().values().any(|holder| !holder.stream.is_reset.load(Relaxed))
    }

    /// Resets the largest streams without progress, until they have held `bytes`. Returns their number.
    ///
    /// Unless the connection `is_paused`, a stream may only wait for its turn on a narrow link. It must then have missed a round.
    pub(super) fn reset_stalled(&self, mut bytes: usize, is_paused: bool) -> usize {
        let (holders, progress) = (self.holders.lock(), self.progress.load(Relaxed));
        let has_missed_round =
            |it: &Holder| progress.wrapping_sub(it.passed_since) > holders.len() * ROUND_BYTES;
        let is_stalled = |it: &&Holder| it.stall.has_lasted() && (is_paused || has_missed_round(it));
        let mut stalled: Vec<&Holder> = holders.values().filter(is_stalled).collect();
        stalled.sort_unstable_by_key(|holder| holder.held);
        let mut resets = 0;
        while let Some(Holder { stream, held, .. }) = stalled.pop().filter(|_| bytes > 0) {
            if !stream.is_reset.swap(true, Relaxed) {
                stream.task.wake();
                (bytes, resets) = (bytes.saturating_sub(*held), resets + 1);
            }
        }
        resets
    }
}

/// The last progress of a connection or a stream, and the number of checks after it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    progress: usize,
    checks: u32,
}

impl Stall {
    /// Number of checks within the patience.
    pub(super) const CHECKS: u32 = 8;

    pub(super) fn at(progress: &AtomicUsize) -> Stall {
        Stall { progress: progress.load(Relaxed), checks: 0 }
    }

    /// Returns whether there was progress. Pings and lease renewals move too few bytes to count.
    pub(super) fn check(&mut self, progress: &AtomicUsize) -> bool {
        let has_moved = progress.load(Relaxed).wrapping_sub(self.progress) >= COUNTED;
        *self = if has_moved {
            Stall::at(progress)
        } else {
            Stall { checks: self.checks.saturating_add(1), ..*self }
        };
        has_moved
    }

    /// Whether the patience has ended.
    pub(super) fn has_lasted(self) -> bool {
        self.checks >= Stall::CHECKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_reader_makes_progress_and_pings_do_not() {
        let stalls = |bytes_per_check: usize| {
            let mut stall = Stall::at(&0.into());
            (1..100).position(|check| !stall.check(&(check * bytes_per_check).into()) && stall.has_lasted())
        };
        assert_eq!([0, 100, COUNTED / 4].map(stalls), [Some(7), Some(7), None]);
    }

    #[test]
    fn only_the_largest_streams_that_have_missed_their_turn_are_reset() {
        let account = Account::default();
        let streams = [300, 200, 100].map(|bytes| {
            let stream = Arc::<StreamAccount>::default();
            account.hold(&stream, bytes);
            stream
        });
        for expected in [[false; 3], [false, true, false]] {
            for _ in 0..Stall::CHECKS {
                streams[0].progress.fetch_add(COUNTED, Relaxed);
                account.progress(COUNTED);
                account.check_streams();
            }
            account.reset_stalled(150, false);
            assert_eq!(streams.each_ref().map(|stream| stream.is_reset(Waker::noop())), expected);
        }
    }
}

//! The memory of messages on their way to or from clients, in total and for each connection.
//!
//! It counts bytes that exist, and shared bytes once. Nothing reserves it, so no client waits for another one's network:
//!
//! | in use | effect |
//! |---|---|
//! | the more of the first half | the smaller the ranges that are built at once; larger ones are sent in pieces |
//! | more than half | large requests are read in turn |
//! | more than all | responses share all their events; the streams of the heaviest connections end without progress |
//! | three times as much | the heaviest connections get no further large rows, and end without progress |
//!
//! A connection of a proxy carries many clients, so only the last row treats it as one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use stanchion_member::Encoded;
use stanchion_member::refusal::RpcError;
use stanchion_sync::Mutex;
use tokio::time::sleep;

use crate::connection::account::Stall;
use crate::connection::origin::Origin;

/// Size from which a response counts, in bytes. Point reads and lease renewals are smaller.
pub(crate) const COUNTED: usize = 16 << 10;
/// Multiple of the limit up to which no stream pays for the others of its connection. It uses memory that the budget leaves.
const CEILING: usize = 3;
/// Time between two checks of a wait for something that sends no signal.
pub(crate) const RECHECK: Duration = Duration::from_millis(100);

/// The memory of all connections. Sizes are in bytes.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    limit: usize,
    /// Number of responses that threads can build at the same time.
    builders: usize,
    used: AtomicUsize,
    /// The number of responses with a part, by its address and length.
    parts: Mutex<HashMap<(usize, usize), usize>>,
    /// Sum of the connections' holdings, in which shared bytes count for each.
    held: AtomicUsize,
    /// Number of connections that hold any.
    holders: AtomicUsize,
}

/// Bytes that count as used until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge(Arc<Transfers>, usize);

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.used.fetch_sub(self.1, Relaxed);
    }
}

/// Bytes that wait for the network of a connection until this is dropped.
#[derive(Debug)]
pub(crate) struct Holding(Arc<Transfers>, Origin, usize);

impl Drop for Holding {
    fn drop(&mut self) {
        let (Holding(transfers, _, bytes), account) = (&*self, self.1.account());
        transfers.held.fetch_sub(*bytes, Relaxed);
        if account.held.fetch_sub(*bytes, Relaxed) == *bytes {
            transfers.holders.fetch_sub(1, Relaxed);
        }
        if let Some(stream) = self.1.stream() {
            account.release(stream, *bytes);
        }
    }
}

/// An unsent response with the parts that others may share.
struct Unsent {
    shared: Vec<Bytes>,
    rest: Charge,
    _holding: Holding,
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let transfers = &self.rest.0;
        let mut parts = transfers.parts.lock();
        for key in self.shared.iter().map(identity) {
            match parts.remove(&key) {
                Some(count @ 2..) => _ = parts.insert(key, count - 1),
                _ => _ = transfers.used.fetch_sub(key.1, Relaxed),
            }
        }
    }
}

fn identity(part: &Bytes) -> (usize, usize) {
    (part.as_ptr().addr(), part.len())
}

/// Returns `bytes`, which drop `owner` with their last clone.
pub(crate) fn keeping<T: Send + 'static>(bytes: Bytes, owner: T) -> Bytes {
    struct Keeping<T>(Bytes, T);
    impl<T> AsRef<[u8]> for Keeping<T> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Keeping(bytes, owner))
}

impl Transfers {
    pub(crate) fn new(limit: usize) -> Arc<Transfers> {
        let builders = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        Arc::new(Transfers { limit, builders, ..Transfers::default() })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(crate) fn is_half_used(&self) -> bool {
        self.used() > self.limit / 2
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.used() > self.limit
    }

    pub(crate) fn is_overdrawn(&self) -> bool {
        self.used() / CEILING > self.limit
    }

    /// Whether the memory is overdrawn, and this connection holds at least an equal share of the limit.
    pub(crate) fn is_overdrawn_by(&self, origin: &Origin) -> bool {
        self.is_overdrawn()
            && origin.account().held.load(Relaxed) > self.limit / self.holders.load(Relaxed).max(1)
    }

    /// Returns the size of the largest response that may be built at once.
    pub(crate) fn response_bytes(&self) -> usize {
        ((self.limit / 2).saturating_sub(self.used()) / self.builders).max(COUNTED)
    }

    /// Returns the size of the next piece of a response. A connection that holds little gets large ones at any time.
    pub(crate) fn piece_bytes(&self, origin: &Origin) -> usize {
        let share = self.limit / 2 / (self.holders.load(Relaxed) + 1);
        self.response_bytes().max(share.saturating_sub(origin.account().held.load(Relaxed)) / 2)
    }

    /// Reads a deferred response at once if its connection holds nothing and the second half of the memory has room.
    /// Otherwise the short lists of a quiet client would wait for workers because of its neighbours.
    pub(crate) fn whole_if_quiet<M: Message + Default>(
        &self,
        origin: &Origin,
        response: Encoded<M>,
    ) -> Result<Encoded<M>, RpcError> {
        let fits = || response.encoded_len() <= self.limit.saturating_sub(self.used()) / self.builders;
        if !response.is_deferred() || origin.account().held.load(Relaxed) > 0 || !fits() {
            return Ok(response);
        }
        let rows = response.rows() as usize;
        Ok(Encoded::from_bytes(response.into_bytes()?).with_rows(rows))
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.used.fetch_add(bytes, Relaxed);
        Charge(self.clone(), bytes)
    }

    /// Attributes bytes that are already charged to a connection.
    pub(crate) fn holding(self: &Arc<Self>, origin: &Origin, bytes: usize) -> Holding {
        let bytes = bytes.max(1);
        self.held.fetch_add(bytes, Relaxed);
        if origin.account().held.fetch_add(bytes, Relaxed) == 0 {
            self.holders.fetch_add(1, Relaxed);
            origin.account().began.notify_one();
        }
        if let Some(stream) = origin.stream() {
            origin.account().hold(stream, bytes);
        }
        Holding(self.clone(), origin.clone(), bytes)
    }

    /// Counts a response until it is sent, even if it does not fit.
    pub(crate) fn until_sent<M>(self: &Arc<Self>, origin: &Origin, response: Encoded<M>) -> Encoded<M> {
        let bytes = response.parts().map(Bytes::len).sum();
        if bytes < COUNTED {
            return response;
        }
        let shared: Vec<Bytes> = response.parts().filter(|part| part.len() >= COUNTED).cloned().collect();
        let (mut parts, mut rest) = (self.parts.lock(), bytes);
        for key in shared.iter().map(identity) {
            rest -= key.1;
            if *parts.entry(key).and_modify(|count| *count += 1).or_insert(1) == 1 {
                self.used.fetch_add(key.1, Relaxed);
            }
        }
        drop(parts);
        let unsent = Unsent { shared, rest: self.charge(rest), _holding: self.holding(origin, bytes) };
        response.followed_by(keeping(Bytes::new(), unsent))
    }

    /// Counts a part of a body until it is sent.
    pub(crate) fn until_part_sent(self: &Arc<Self>, origin: &Origin, part: Bytes) -> Bytes {
        match part.len() {
            ..COUNTED => part,
            bytes => keeping(part, (self.charge(bytes), self.holding(origin, bytes))),
        }
    }

    /// Returns the connection's part of the bytes above the limit. Those that hold less than the average have none.
    fn excess(&self, origin: &Origin) -> usize {
        let (held, used) = (origin.account().held.load(Relaxed), self.used());
        if used <= self.limit || held < self.held.load(Relaxed) / self.holders.load(Relaxed).max(1) {
            return 0;
        }
        (held as u128 * (used - self.limit) as u128).div_ceil(used as u128) as usize
    }

    /// Resets the streams of a connection that use up the memory and have made no progress for `patience`, and reports their
    /// numbers. Resolves when the whole connection must end. The timer runs only while the connection holds memory.
    pub(crate) async fn stalled(&self, origin: &Origin, patience: Duration, report: impl Fn(usize)) {
        let account = origin.account();
        let mut stall = Stall::at(&account.progress);
        loop {
            if account.held.load(Relaxed) == 0 {
                account.began.notified().await;
                stall = Stall::at(&account.progress);
            }
            sleep(patience / Stall::CHECKS).await;
            stall.check(&account.progress);
            account.check_streams();
            let excess @ 1.. = self.excess(origin) else { continue };
            let is_shared = account.streams.load(Relaxed) > 1;
            if stall.has_lasted() && !(is_shared && account.can_reset()) {
                if !is_shared || self.is_overdrawn() {
                    return;
                }
            } else if let resets @ 1.. = account.reset_stalled(excess, stall.has_lasted()) {
                report(resets);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection() -> Origin {
        Origin::new(None, None)
    }

    fn response(transfers: &Arc<Transfers>, origin: &Origin, part: &Bytes) -> Encoded<()> {
        transfers.until_sent(origin, Encoded::from_parts("head".into(), vec![part.clone()]))
    }

    #[test]
    fn shared_bytes_count_once_and_until_their_last_response_is_sent() {
        let (transfers, event) = (Transfers::new(4 << 20), Bytes::from(vec![0; 1 << 20]));
        let mut unsent: Vec<_> = (0..60).map(|_| response(&transfers, &connection(), &event)).collect();
        assert_eq!(transfers.used(), event.len() + 60 * 4);
        unsent.drain(..59);
        assert_eq!(transfers.used(), event.len() + 4);
        drop(unsent);
        assert_eq!(
            (transfers.used(), transfers.holders.load(Relaxed), transfers.parts.lock().len()),
            (0, 0, 0)
        );
    }

    #[test]
    fn only_heavy_connections_use_up_the_memory() {
        let (transfers, [heavy, light, idle]) = (Transfers::new(1 << 20), [(); 3].map(|()| connection()));
        let _first = response(&transfers, &heavy, &vec![0; 1000 << 10].into());
        assert_eq!(transfers.excess(&heavy), 0, "the memory suffices");
        assert_eq!(transfers.response_bytes(), COUNTED);
        let _second = response(&transfers, &light, &vec![0; 100 << 10].into());
        assert_eq!([&heavy, &light, &idle].map(|one| transfers.excess(one) > 0), [true, false, false]);
    }
}

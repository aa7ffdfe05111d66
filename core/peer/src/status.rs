//! Reachability of a peer. Only changes are logged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use stanchion_sync::Mutex;

use crate::evidence::{Loss, Opener, Streams};
use crate::handler::Observer;

#[derive(Debug, Default)]
struct State {
    since: Option<Instant>,
    /// Failures that were logged since the peer was last reachable.
    said: Vec<String>,
    /// Streams on which the peer last sent invalid data. A successful connection does not count as reachable
    /// then.
    garbled: BTreeSet<&'static str>,
}

/// Maximum number of different failures that are logged for an unreachable peer.
const SAID_MAX: usize = 8;

/// Status of one peer, shared by all its connections.
pub(crate) struct Status {
    peer_id: u64,
    observer: Arc<dyn Observer>,
    state: Mutex<State>,
    streams: Mutex<Streams>,
    /// Newest term in which the peer has sent a message as leader; 0 if none.
    led_term: AtomicU64,
}

/// Counts a stream as open until it is dropped.
pub(crate) struct OpenStream(Arc<Status>, Opener);

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.streams.lock().close(self.1, Instant::now());
    }
}

impl Status {
    pub(crate) fn new(peer_id: u64, observer: Arc<dyn Observer>) -> Self {
        let (streams, led_term) = Default::default();
        Self { peer_id, observer, state: Mutex::default(), streams, led_term }
    }

    /// Registers a new stream, which makes the peer reachable.
    pub(crate) fn open_stream(self: &Arc<Self>, opener: Opener) -> OpenStream {
        self.streams.lock().open(opener);
        self.activate();
        OpenStream(self.clone(), opener)
    }

    /// Returns the loss of all streams, if the end of the peer's process may be its cause.
    pub(crate) fn loss(&self) -> Option<Loss> {
        self.streams.lock().loss()
    }

    /// Records a message that only the leader of `term` sends.
    pub(crate) fn leads(&self, term: u64) {
        self.led_term.fetch_max(term, Ordering::Relaxed);
    }

    /// Newest term that the peer has led; 0 if none.
    pub(crate) fn led_term(&self) -> u64 {
        self.led_term.load(Ordering::Relaxed)
    }

    /// Time since which the peer has been reachable without a break.
    pub(crate) fn active_since(&self) -> Option<Instant> {
        self.state.lock().since
    }

    /// Marks the peer as reachable after successful traffic.
    pub(crate) fn activate(&self) {
        let mut state = self.state.lock();
        if state.since.is_none() {
            state.since = Some(Instant::now());
            if state.garbled.is_empty() {
                state.said.clear();
                tracing::info!(peer = %format_args!("{:x}", self.peer_id), "peer became active");
            }
            self.observer.active(self.peer_id);
        }
    }

    /// Marks a stream as invalid.
    pub(crate) fn garbled(&self, stream: &'static str) {
        self.state.lock().garbled.insert(stream);
    }

    /// Marks a stream as valid.
    pub(crate) fn readable(&self, stream: &'static str) {
        self.state.lock().garbled.remove(stream);
    }

    /// Marks the peer as unreachable after a failed request, unless all streams are open. The request may be older than
    /// they are, and no further stream would open to make the peer reachable again.
    pub(crate) fn fail_request(&self, what: &'static str, error: &dyn std::fmt::Display) {
        // A stream that opens meanwhile activates the peer after this.
        let streams = self.streams.lock();
        if !streams.are_complete() {
            self.deactivate(what, error);
        }
    }

    /// Marks the peer as unreachable. The same failure is logged once until the peer is reachable again.
    pub(crate) fn deactivate(&self, what: &'static str, error: &dyn std::fmt::Display) {
        let reason = format!("{what}: {error}");
        let mut state = self.state.lock();
        let peer = format_args!("{:x}", self.peer_id);
        let was_active = state.since.take().is_some();
        if was_active {
            self.observer.inactive(self.peer_id);
        }
        if was_active && state.garbled.is_empty() {
            tracing::warn!(%peer, error = %reason, "peer became inactive");
        } else if state.said.len() == SAID_MAX || state.said.contains(&reason) {
            return;
        } else {
            tracing::warn!(%peer, error = %reason, "peer is not reached");
        }
        state.said.push(reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::Unobserved;

    #[test]
    fn a_request_from_before_the_streams_does_not_make_the_peer_unreachable() {
        let status = Arc::new(Status::new(2, Arc::new(Unobserved)));
        let _first = [Opener::Own, Opener::Own, Opener::Peer].map(|opener| status.open_stream(opener));
        status.fail_request("post to peer", &"timed out");
        assert_eq!(status.active_since(), None);

        let _last = status.open_stream(Opener::Peer);
        let since = status.active_since();
        assert!(since.is_some());
        status.fail_request("post to peer", &"timed out");
        assert_eq!(status.active_since(), since);
    }
}

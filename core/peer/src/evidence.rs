//! Evidence that a peer's process has ended, from the streams between it and this member.
//!
//! Both sides open streams. When a process ends, its kernel closes all of them at once, and refuses new connections. The
//! same happens to a live peer if proxies in front of the members restart, so further signs are necessary:
//!
//! - A proxy in front of the peer carries only this member's streams. Those of the peer continue.
//! - A live peer opens a lost stream again at once. Evidence therefore counts only after [`CONFIRMATION`].
//! - If the peer's streams were missing long before, their absence says nothing. The streams of both sides must end
//!   within [`TOGETHER`].
//! - If a proxy in front of this member ends, or all proxies at once, the streams of other members end too. Only the
//!   owner of the transport knows how many members matter, so [`Handler::leader_ended`] gets the time of the loss.
//!
//! [`Handler::leader_ended`]: crate::Handler::leader_ended

use std::time::{Duration, Instant};

/// Time for which the streams must be missing. It is a part of the pause that the end of a leader causes.
pub(crate) const CONFIRMATION: Duration = Duration::from_millis(40);
/// Longest time between the ends of both sides' streams, if the end of the process is their cause.
const TOGETHER: Duration = Duration::from_millis(100);

/// Side that has opened a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Opener {
    Peer,
    Own,
}

#[derive(Clone, Copy, Debug, Default)]
struct Side {
    open: usize,
    /// Time at which a stream last ended.
    ended: Option<Instant>,
}

/// Streams between a peer and this member.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    peer: Side,
    own: Side,
}

/// Loss of all streams at about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    /// Time before which all streams were open.
    pub(crate) began: Instant,
    /// End of the last stream.
    pub(crate) ended: Instant,
}

impl Streams {
    fn side(&mut self, opener: Opener) -> &mut Side {
        match opener {
            Opener::Peer => &mut self.peer,
            Opener::Own => &mut self.own,
        }
    }

    pub(crate) fn open(&mut self, opener: Opener) {
        self.side(opener).open += 1;
    }

    pub(crate) fn close(&mut self, opener: Opener, now: Instant) {
        let side = self.side(opener);
        side.open -= 1;
        side.ended = Some(now);
    }

    /// Whether both sides have both kinds of streams open.
    pub(crate) fn are_complete(&self) -> bool {
        self.peer.open >= 2 && self.own.open >= 2
    }

    /// Returns the loss that the end of the peer's process would cause, if there was one and no stream is open since.
    pub(crate) fn loss(&self) -> Option<Loss> {
        let (peer, own) = (self.peer.ended?, self.own.ended?);
        let (first, ended) = (peer.min(own), peer.max(own));
        let is_loss = self.peer.open + self.own.open == 0 && ended - first <= TOGETHER;
        // This member may notice the end of another member's streams a little earlier.
        is_loss.then(|| Loss { began: first.checked_sub(TOGETHER).unwrap_or(first), ended })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays the ends (`-`) and beginnings (`+`) of streams at these milliseconds. Returns the time of the loss.
    fn loss(events: &[(u64, char, Opener)]) -> Option<u64> {
        let start = Instant::now() + TOGETHER;
        let mut streams = Streams::default();
        for (millis, change, opener) in events {
            match change {
                '+' => streams.open(*opener),
                _ => streams.close(*opener, start + Duration::from_millis(*millis)),
            }
        }
        let loss = streams.loss()?;
        assert!(loss.began + TOGETHER <= loss.ended);
        Some(u64::try_from((loss.ended - start).as_millis()).unwrap())
    }

    #[test]
    fn only_streams_that_end_together_are_the_end_of_a_process() {
        use Opener::{Own, Peer};
        let open = [(0, '+', Peer), (0, '+', Own)];
        let after = |events: &[_]| loss(&[&open, events].concat());
        assert_eq!(after(&[(500, '-', Peer), (503, '-', Own)]), Some(503));
        assert_eq!(after(&[(503, '-', Peer), (500, '-', Own)]), Some(503));
        assert_eq!(after(&[(500, '-', Own)]), None, "only the peer's proxy has ended");
        assert_eq!(after(&[(500, '-', Peer)]), None, "only a proxy in front of this member has ended");
        assert_eq!(after(&[(500, '-', Peer), (500, '-', Own), (510, '+', Peer)]), None, "the peer lives");
        assert_eq!(after(&[(500, '-', Peer), (900, '-', Own)]), None, "the peer could not return before");
        assert_eq!(loss(&[(0, '+', Own), (500, '-', Own)]), None, "the peer has never reached this member");
        let returned = [(500, '-', Peer), (500, '-', Own), (800, '+', Peer), (800, '+', Own)];
        assert_eq!(after(&[&returned[..], &[(900, '-', Own), (901, '-', Peer)]].concat()), Some(901));
    }
}

//! Keeps the revision of a member's responses from going back after its substitute has answered.
//!
//! Each request and response in a tunnel names the revision that its sender has shown to clients. A member below the highest one
//! passes a read barrier before it reads keys.

use std::sync::atomic::Ordering::Relaxed;

use http::{HeaderMap, HeaderName};
use stanchion_api::etcdserverpb::ResponseHeader;
use stanchion_member::condition::Damage;
use stanchion_member::refusal::RpcError;

use crate::Front;

const REVISION: HeaderName = HeaderName::from_static("stanchion-revision");

impl Front {
    pub(super) fn raise_floor(&self, revision: i64) {
        self.forwarding.floor.fetch_max(revision, Relaxed);
    }

    pub(super) fn tell_floor(&self, headers: &mut HeaderMap) {
        headers.insert(REVISION, self.shown_header().revision.into());
    }

    /// Removes the header of [`tell_floor`](Self::tell_floor), and raises the floor to it.
    pub(super) fn take_floor(&self, headers: &mut HeaderMap) {
        self.raise_floor(headers.remove(REVISION).and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or(0));
    }

    /// Returns a response header with the highest revision that clients have got here.
    pub(crate) fn shown_header(&self) -> ResponseHeader {
        let standing = self.backend.standing();
        standing.header(standing.revision.max(self.forwarding.floor.load(Relaxed)))
    }

    pub(crate) fn is_below_floor(&self) -> bool {
        let floor = self.forwarding.floor.load(Relaxed);
        floor > 0 && floor > self.backend.standing().revision
    }

    /// Waits until the member has applied the writes and compactions that its substitute has acknowledged. The database of a
    /// damaged one stays available as it is.
    pub(crate) async fn catch_up(&self) -> Result<(), RpcError> {
        let condition = self.backend.condition();
        let may_lag = condition.diversion.is_some_and(|it| it.substitute.is_some())
            && !matches!(condition.damage, Some(Damage::Rows | Damage::Stalled));
        if may_lag { self.backend.reader()?.read_barrier().await } else { Ok(()) }
    }

    /// The same for a call that a blocked member must answer too. That member waits only if it has shown `revision` to clients,
    /// and has not applied it. 0 means the current one.
    pub(crate) async fn catch_up_for(&self, revision: i64) -> Result<(), RpcError> {
        if self.backend.standing().revision < revision && revision <= self.shown_header().revision {
            return self.backend.reader()?.read_barrier().await;
        }
        if self.forwarding.policy().is_only_slow() { self.catch_up().await } else { Ok(()) }
    }

    pub(super) async fn reach_floor(&self) -> Result<(), RpcError> {
        let floor = self.forwarding.floor.load(Relaxed);
        self.backend.reader()?.read_barrier().await?;
        // A member with other data can name a revision that this one never reaches.
        let _ = self.forwarding.floor.compare_exchange(floor, 0, Relaxed, Relaxed);
        Ok(())
    }
}

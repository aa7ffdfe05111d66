//! Sends the database to a damaged member.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use stanchion_member::MemberHandle;
use stanchion_member::refusal::RpcError;
use stanchion_peer::{Donation, DonationError};
use tokio::sync::mpsc;

use super::layer::Peers;
use crate::inboxes::ToRaft;
use crate::runtime::open_image;

/// Time that a repaired member needs for its start, and the bytes per second that it receives and checks at least.
const REPAIR: (Duration, u64) = (Duration::from_secs(10), 32 << 20);
/// Interval at which a donor checks the size of its database.
const SIZE_CHECK: Duration = Duration::from_millis(100);
/// The refusal of a donor that has broken a download off. The recipient counts it like another broken one.
pub(crate) const DONOR_IS_FULL: &str = "the donor's database has neared its quota during a download; defragment it, or raise --quota-backend-bytes";

impl Peers {
    /// Opens a copy of the database for the member `to`. Only one copy is open at a time.
    pub(super) async fn donate(
        self: Arc<Self>,
        member: MemberHandle,
        to: u64,
    ) -> Result<Donation, DonationError> {
        let refused = |why: &str| Err(DonationError::Other(why.to_owned()));
        let failed = |error: RpcError| DonationError::Other(error.to_string());
        let turn = self.donations.clone().try_acquire_owned().map_err(|_| DonationError::Busy)?;
        member.read_barrier().await.map_err(failed)?;
        let (shared, store) = (&self.shared, self.shared.store.now());
        if to == shared.identity.member_id || shared.view.read().cluster.member(to).is_none() {
            return refused("the id belongs to no other member");
        } else if shared.connected_since.lock().contains_key(&to) {
            return refused("the member still runs");
        } else if self.full_at.lock().is_some_and(|size| store.size() >= size) {
            return refused(DONOR_IS_FULL);
        } else if let Err(reason) = shared.supervision.with(|it| it.may_donate(store.is_verified())) {
            return refused(reason);
        }
        let (start, rate) = REPAIR;
        self.to_raft.push(ToRaft::Repairing(to, start + Duration::from_secs(store.size() / rate)));
        tracing::info!(peer = %format_args!("{to:x}"), "sending the database to a damaged member");
        let image = open_image(shared.clone()).await.map_err(failed)?;
        // The database reuses no page of an open image, and its alarm would stop the whole cluster.
        let limit = member.space().quota.map_or(u64::MAX, |quota| store.size().max(quota / 10 * 9));
        let mut pieces = unless_full(image.pieces, move || {
            let size = Some(member.space().allocated).filter(|size| *size > limit);
            *self.full_at.lock() = size;
            size.is_some()
        });
        let next = Box::new(move |context: &mut std::task::Context<'_>| {
            let _held = &turn;
            pieces.poll_recv(context).map_err(|error| io::Error::other(error.to_string()))
        });
        Ok(Donation { size: image.size, next })
    }
}

/// Passes the pieces of an image on. Closes the image as soon as the database `is_full`, even if the recipient reads nothing.
fn unless_full<T: Send + 'static>(
    mut pieces: mpsc::Receiver<Result<T, RpcError>>,
    is_full: impl Fn() -> bool + Send + 'static,
) -> mpsc::Receiver<Result<T, RpcError>> {
    let (sender, passed) = mpsc::channel(1);
    tokio::spawn(async move {
        let pass = async {
            while let Some(piece) = pieces.recv().await
                && sender.send(piece).await.is_ok()
            {}
        };
        let full = async move {
            while !is_full() {
                tokio::time::sleep(SIZE_CHECK).await;
            }
        };
        tokio::select! {
            () = pass => return,
            () = full => tracing::warn!(cause = DONOR_IS_FULL, "stopped sending the database"),
        }
        drop(pieces);
        // The recipient may have left.
        let _ = sender.send(Err(RpcError::unknown(DONOR_IS_FULL))).await;
    });
    passed
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_full_database_closes_its_image_although_the_recipient_reads_nothing() {
        static IS_FULL: AtomicBool = AtomicBool::new(false);
        let (image, pieces) = mpsc::channel(1);
        let mut passed = unless_full(pieces, || IS_FULL.load(Ordering::Relaxed));
        for piece in 0..3 {
            image.send(Ok(piece)).await.unwrap();
        }
        IS_FULL.store(true, Ordering::Relaxed);
        image.closed().await;
        assert_eq!(passed.recv().await, Some(Ok(0)));
        assert!(passed.recv().await.unwrap().is_err());
    }
}

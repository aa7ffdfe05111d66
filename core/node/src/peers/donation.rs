//! Sends the database to a damaged member.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use stanchion_member::MemberHandle;
use stanchion_member::refusal::RpcError;
use stanchion_peer::{Donation, DonationError};
use stanchion_replica::space::disk::has_room_to_donate;
use stanchion_replica::supervisor::DonorSearch;

use super::layer::Peers;
use crate::inboxes::ToRaft;
use crate::runtime::{disk_space, open_image};

/// Time that a repaired member needs for its start, and the bytes per second that it receives and checks at least.
const REPAIR: (Duration, u64) = (Duration::from_secs(10), 32 << 20);

impl Peers {
    /// Whether a copy of the database is open for a damaged member.
    pub(crate) fn is_donating(&self) -> bool {
        self.donations.available_permits() == 0
    }

    /// Keeps the log in memory until a member that is away for a repair can have returned.
    pub(super) fn keep_entries_for(&self, member_id: u64) {
        let (start, rate) = REPAIR;
        self.to_raft.push(ToRaft::Repairing(
            member_id,
            start + Duration::from_secs(self.shared.store.now().size() / rate),
        ));
    }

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
        } else if disk_space::free(store.path())
            .is_some_and(|free| !has_room_to_donate(free, store.size(), store.size_in_use()))
        {
            return refused(DonorSearch::LACKS_SPACE);
        } else if let Err(reason) = shared.supervision.with(|it| it.may_donate(store.is_verified())) {
            return refused(reason);
        }
        self.keep_entries_for(to);
        tracing::info!(peer = %format_args!("{to:x}"), "sending the database to a damaged member");
        let image = open_image(shared.clone()).await.map_err(failed)?;
        let mut pieces = image.pieces;
        let next = Box::new(move |context: &mut std::task::Context<'_>| {
            let _held = &turn;
            pieces.poll_recv(context).map_err(|error| io::Error::other(error.to_string()))
        });
        Ok(Donation { size: image.size, next })
    }
}

//! Sends the database to a damaged member.

use std::io;
use std::sync::Arc;

use stanchion_member::MemberHandle;
use stanchion_member::refusal::RpcError;
use stanchion_peer::{Donation, DonationError};
use stanchion_replica::space::disk::has_room_to_donate;

use super::layer::Peers;
use crate::runtime::{disk_space, open_image};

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
        } else if disk_space::free(store.path())
            .is_some_and(|free| !has_room_to_donate(free, store.size(), store.size_in_use()))
        {
            return refused(
                "the download could fill the donor's disk; free as much space there as its database takes",
            );
        } else if let Err(reason) = shared.supervision.with(|it| it.may_donate(store.is_verified())) {
            return refused(reason);
        }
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

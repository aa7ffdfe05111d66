//! Sends database snapshots to other members.

use std::io;
use std::sync::Arc;

use stanchion_peer::OutgoingSnapshot;
use stanchion_raft::Message;
use stanchion_replica::snapshot::{mark_damaged, mark_disputed, of_image, of_position};
use stanchion_replica::supervisor::{Damage, SnapshotPlan};

use super::layer::Peers;
use crate::inboxes::ToRaft;

impl Peers {
    /// Sends a database snapshot to a member that needs truncated log entries. It contains the current state,
    /// which may be newer than the snapshot that raft requested.
    pub(crate) fn send_snapshot(self: &Arc<Self>, message: Message) {
        let member_id = message.to;
        let plan = self.shared.supervision.with(|supervisor| supervisor.handle_snapshot_request(member_id));
        if plan == SnapshotPlan::Refuse {
            self.to_raft.push(ToRaft::SnapshotSent { member_id, delivered: false });
            return;
        }
        let peers = self.clone();
        self.tokio.spawn_blocking(move || {
            let is_damaged = plan == SnapshotPlan::SendDamaged;
            if let Err(error) = peers.open_and_send(message, is_damaged) {
                tracing::warn!(peer = %format_args!("{member_id:x}"), %error, "no snapshot could be made");
                if is_damaged && error.is_damage() {
                    peers.shared.supervision.report(Damage::Stalled, &error);
                }
                peers.to_raft.push(ToRaft::SnapshotSent { member_id, delivered: false });
            }
        });
    }

    fn open_and_send(&self, mut message: Message, is_damaged: bool) -> Result<(), stanchion_mvcc::Error> {
        if self.shared.supervision.is_stalled() {
            return Err(stanchion_mvcc::Error::Damaged { what: "this member applies no entries".to_owned() });
        }
        let store = self.shared.store.now();
        store.commit()?;
        let image = store.read();
        let mut snapshot = of_image(&image).or_else(|error| {
            let announced = message.snapshot.take().filter(|_| is_damaged && error.is_damage());
            announced.and_then(|it| of_position(it.metadata, &self.shared.view.read().cluster)).ok_or(error)
        })?;
        let (peer, index) = (format!("{:x}", message.to), snapshot.metadata.index);
        if is_damaged {
            mark_damaged(&mut snapshot);
            tracing::warn!(
                peer,
                index,
                "sending the damaged database, because the majority needs this voter"
            );
        } else {
            if self.shared.supervision.with(|supervisor| supervisor.is_disputed()) {
                mark_disputed(&mut snapshot);
            }
            tracing::info!(peer, index, "sending database snapshot");
        }
        message.snapshot = Some(Box::new(snapshot));
        self.transport.send_snapshot(OutgoingSnapshot {
            message,
            size: image.file_size(),
            database: Box::new(move |out| {
                let written =
                    if is_damaged { image.write_unchecked_file_to(out) } else { image.write_file_to(out) };
                written.map(drop).map_err(io::Error::other)
            }),
        });
        Ok(())
    }
}

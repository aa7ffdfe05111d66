//! Sends database snapshots to other members.

use std::io;
use std::sync::Arc;

use stanchion_peer::OutgoingSnapshot;
use stanchion_raft::Message;
use stanchion_replica::snapshot::of_image;

use super::layer::Peers;
use crate::inboxes::ToRaft;

impl Peers {
    /// Sends a database snapshot to a member that needs truncated log entries. It contains the current state,
    /// which may be newer than the snapshot that raft requested.
    pub(crate) fn send_snapshot(self: &Arc<Self>, message: Message) {
        let peers = self.clone();
        self.tokio.spawn_blocking(move || {
            let member_id = message.to;
            if let Err(error) = peers.open_and_send(message) {
                tracing::warn!(peer = %format_args!("{member_id:x}"), %error, "no snapshot could be made");
                peers.to_raft.push(ToRaft::SnapshotSent { member_id, delivered: false });
            }
        });
    }

    fn open_and_send(&self, mut message: Message) -> Result<(), stanchion_mvcc::Error> {
        if self.shared.supervision.is_stalled() {
            return Err(stanchion_mvcc::Error::Damaged { what: "this member applies no entries".to_owned() });
        }
        let store = self.shared.store.now();
        store.commit()?;
        let image = store.read();
        let snapshot = of_image(&image)?;
        let index = snapshot.metadata.index;
        message.snapshot = Some(Box::new(snapshot));
        tracing::info!(peer = %format_args!("{:x}", message.to), index, "sending database snapshot");
        self.transport.send_snapshot(OutgoingSnapshot {
            message,
            size: image.file_size(),
            database: Box::new(move |out| image.write_file_to(out).map(|_| ()).map_err(io::Error::other)),
        });
        Ok(())
    }
}

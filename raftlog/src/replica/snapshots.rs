//! The slow work on snapshots, which may run on any thread. Raft's snapshot has only the addresses; the state is a stream next to it.

use std::io::{self, Read, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use stanchion_raft::{ConfState, Message};
use stanchion_snap::Snapshotter;

use super::{Replica, members};
use crate::node::failed;
use crate::{Error, Result, Service};

/// Writes a snapshot, restores one, or removes old files. Pass its result to [`Replica::finish`].
pub type Job<S> = Box<dyn FnOnce() -> Result<Finished<S>> + Send>;

/// The result of a [`Job`].
pub struct Finished<S>(Outcome<S>);

enum Outcome<S> {
    Written { index: u64, members: ConfState, addresses: String },
    Restored { index: u64, service: S },
    Cleaned,
}

/// The states that belong to the snapshot messages of a replica. Its calls block.
#[derive(Clone, Debug)]
pub struct Snapshots {
    pub(super) files: Snapshotter,
    /// An error of the files that must stop the replica.
    pub(super) damage: Arc<Mutex<Option<Error>>>,
}

impl Snapshots {
    /// Writes the state for an outgoing `message` to `output`. After an error, report the snapshot as lost.
    pub fn send(&self, message: &Message, output: &mut dyn Write) -> io::Result<()> {
        let index = index_of(message)?;
        let (mut state, _) = self.files.open_stream(index).map_err(io::Error::other)?;
        io::copy(&mut state, output).map(drop).inspect_err(|_| {
            // The stream repeats its own errors, unlike those of the output.
            if let Err(error) = state.read(&mut [0]) {
                *self.damage.lock() = Some(self.lost(index, &error));
            }
        })
    }

    /// Durably stores the state for an incoming `message`, which [`Replica::step`] then accepts. `input` must fail if the transfer is
    /// incomplete, as a [`Decoder`](crate::stream::Decoder) does.
    pub fn receive(&self, message: &Message, input: &mut dyn Read) -> io::Result<()> {
        let saved = self.files.save_stream(index_of(message)?, |file| io::copy(input, file).map(drop));
        saved.map_err(io::Error::other)
    }

    fn restore(&self, index: u64, service: &mut impl Service) -> Result<()> {
        let (mut state, _) = self.files.open_stream(index).map_err(|error| self.lost(index, &error))?;
        let restored = service.restore(&mut state);
        // The service may have ignored an error, or the end of the stream.
        io::copy(&mut state, &mut io::sink()).map_err(|error| self.lost(index, &error))?;
        restored.map_err(failed(index))
    }

    fn lost(&self, index: u64, cause: &dyn std::error::Error) -> Error {
        Error::Lost {
            dir: self.files.dir().to_owned(),
            what: format!("the snapshot at index {index} ({cause})"),
        }
    }
}

fn index_of(message: &Message) -> io::Result<u64> {
    let snapshot =
        message.snapshot.as_ref().ok_or_else(|| io::Error::other("the message has no snapshot"))?;
    Ok(snapshot.metadata.index)
}

impl<S: Service> Replica<S> {
    /// Takes the job that is due after [`work`](Self::work). There is one at a time.
    pub fn next_job(&mut self) -> Option<Job<S>> {
        if self.has_job || self.is_stopped {
            return None;
        }
        let storage = self.raft.storage();
        let (newest, index) = (storage.snapshot_metadata(), storage.snapshot_metadata().index);
        // A new member refuses a snapshot that does not name it.
        let lacks_member = index > 0 && self.raft.peers().any(|peer| !newest.conf_state.contains(peer.id));
        let job: Job<S> = if self.is_restoring() {
            let (mut service, snapshots) = (self.service.take()?, self.snapshots.clone());
            Box::new(move || {
                snapshots.restore(index, &mut service)?;
                Ok(Finished(Outcome::Restored { index, service }))
            })
        } else if self.cleaned < index {
            self.cleaned = index;
            let remove = storage.removal();
            Box::new(move || remove().map(|()| Finished(Outcome::Cleaned)))
        } else if lacks_member || storage.has_outgrown(self.applied, self.state_size) {
            self.write_job()?
        } else {
            return None;
        };
        self.has_job = true;
        Some(job)
    }

    /// Returns `None` while raft may have later members than the service: of committed entries, or of a leader's snapshot.
    fn write_job(&self) -> Option<Job<S>> {
        self.raft
            .first_index()
            .ok()
            .filter(|first| *first <= self.applied + 1 && self.committed.is_empty())?;
        let (index, members, addresses) =
            (self.applied, self.raft.conf_state(), members::print(&self.stored));
        let (write, files) = (self.service.as_ref()?.snapshot(), self.snapshots.files.clone());
        Some(Box::new(move || {
            files.save_stream(index, write.map_err(failed(index))?)?;
            Ok(Finished(Outcome::Written { index, members, addresses }))
        }))
    }

    /// Takes the result of a job. An error of the job or of the storage stops the replica.
    pub fn finish(&mut self, result: Result<Finished<S>>) -> Result<()> {
        self.guarded(|this| {
            let storage = this.raft.storage_mut();
            match result?.0 {
                Outcome::Written { index, members, addresses }
                    if index > storage.snapshot_metadata().index =>
                {
                    storage.create_snapshot(index, members, addresses)?;
                }
                Outcome::Written { .. } | Outcome::Cleaned => {}
                Outcome::Restored { index, service } => (this.applied, this.service) = (index, Some(service)),
            }
            let index = storage.snapshot_metadata().index;
            (this.state_size, this.has_job) = (this.snapshots.files.open_stream(index)?.1, false);
            Ok(())
        })
    }

    /// Fails after a failed read of the files. First tries to replace them, because the state in memory may be the only sound copy.
    pub(super) fn check_reads(&mut self) -> Result<()> {
        let failure = self.raft.storage_mut().take_read_failure();
        let Some(error) = failure.or_else(|| self.snapshots.damage.lock().take()) else { return Ok(()) };
        self.apply(|| true)?;
        if let Some(Ok(Finished(Outcome::Written { index, members, addresses }))) =
            self.write_job().map(|job| job())
        {
            let storage = self.raft.storage_mut();
            let _ = storage
                .replace_old_files(index, members, addresses.into())
                .and_then(|()| storage.removal()());
        }
        Err(Error::Read(Box::new(error)))
    }
}

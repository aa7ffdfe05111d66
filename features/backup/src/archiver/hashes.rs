//! Records hashes of the cluster's keys, with which a trial restore compares its result.

use crossbeam_channel::{Receiver, TryRecvError};
use stanchion_mvcc::KvHash;

use super::{Failure, Source};
use crate::format::encode_hash;
use crate::name::{History, Position};
use crate::note::{Kind, Note};
use crate::objects::Objects;

/// Shortest and longest pause between two hashes, in milliseconds.
const PAUSE_MS: (u64, u64) = (60_000, 3_600_000);
/// The pause is this multiple of the time that the last hash took. A hash reads the whole database.
const PAUSE_FACTOR: u64 = 200;

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The member computes a hash since this time.
    Computing(Receiver<Result<KvHash, String>>, u64),
    /// The hash waits until the archive has its revision.
    Computed(KvHash),
}

/// Recorder of hashes. The first one is due at once.
#[derive(Debug, Default)]
pub(super) struct Hashes {
    phase: Phase,
    due_ms: u64,
    /// Index that the archive had at the last hash.
    index: u64,
}

impl Hashes {
    /// Advances without waiting. `archived` is the end of the history.
    pub(super) fn step(
        &mut self,
        objects: &Objects,
        (history, archived): (History, Position),
        now_ms: u64,
        source: &dyn Source,
    ) -> Result<(), Failure> {
        if matches!(self.phase, Phase::Idle) && now_ms >= self.due_ms && archived.index > self.index {
            self.index = archived.index;
            self.phase = Phase::Computing(source.hash(), now_ms);
        }
        if let Phase::Computing(result, since_ms) = &self.phase {
            let result = match result.try_recv() {
                Err(TryRecvError::Empty) => return Ok(()),
                Err(TryRecvError::Disconnected) => Err("the member stops".to_owned()),
                Ok(result) => result,
            };
            self.due_ms =
                now_ms + (now_ms.saturating_sub(*since_ms) * PAUSE_FACTOR).clamp(PAUSE_MS.0, PAUSE_MS.1);
            self.phase = Phase::Idle;
            self.phase = Phase::Computed(result.map_err(Failure::Image)?);
        }
        if let Phase::Computed(hash) = self.phase
            && hash.revision <= archived.revision
        {
            let at = Position { revision: hash.revision, time_ms: now_ms, ..archived };
            objects.write(Note { history, at, kind: Kind::Hash }, &encode_hash(hash))?;
            self.phase = Phase::Idle;
        }
        Ok(())
    }
}

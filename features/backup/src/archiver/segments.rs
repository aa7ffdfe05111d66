//! Writes the log of a history: segments while there are entries, and heartbeats in between.
//!
//! Times in the archive never decrease, and each object's are later than those before it. A time up to the end of the archive
//! therefore selects the same state after later writes, unless a jump of the clock makes it uncertain.

use bytes::Bytes;

use super::logged::Logged;
use super::{Failure, Next, PRECISION_MS, Source};
use crate::archive::JUMP_MS;
use crate::format::{Batch, encode};
use crate::name::{History, Position, Segment};
use crate::note::{Kind, Note};
use crate::objects::Objects;
use crate::recent::{Following, Recent};

/// Time between two segments while there are writes, in milliseconds.
const SEGMENT_EVERY_MS: u64 = 2000;
/// Time without an entry after which a heartbeat is due, in milliseconds. It is written in place of the next segment.
const HEARTBEAT_AFTER_MS: u64 = 3000;
/// Size of entries that ends a segment, in bytes.
pub(super) const SEGMENT_BYTES: usize = 8 << 20;
/// Time in which the member's log gets an applied entry, in milliseconds. A leader can apply it before its own disk has it.
const LOGGED_MS: u64 = 5000;

/// The next segment, until it is written. Repetitions do not compress it again.
#[derive(Debug)]
struct Draft {
    segment: Segment,
    object: Bytes,
    /// Notes about its times. They are written first.
    notes: Vec<Note>,
}

/// Writer of the segments of one history.
#[derive(Debug)]
pub(super) struct Segments {
    history: History,
    /// The last archived entry, with the last time at which it was the last one. The term is 0 if nothing is archived.
    pub(super) at: Position,
    /// Reads entries that the queue has forgotten.
    logged: Option<Logged>,
    draft: Option<Draft>,
    /// Spans of time that a jump of the clock has made uncertain, until they have their notes.
    pub(super) uncertain: Vec<(u64, u64)>,
    /// Time of the next segment or heartbeat, in milliseconds since 1970.
    pub(super) due_ms: u64,
    /// Time of the last one that was written, in milliseconds since 1970.
    pub(super) written_ms: u64,
    /// Time of the last base of this writer, in milliseconds since 1970.
    pub(super) base_ms: u64,
}

impl Segments {
    pub(super) fn new(history: History, at: Position) -> Segments {
        Segments {
            history,
            at,
            logged: None,
            draft: None,
            uncertain: Vec::new(),
            due_ms: 0,
            written_ms: 0,
            base_ms: 0,
        }
    }

    /// Writes the entries that the archive lacks, or a heartbeat.
    ///
    /// # Errors
    /// [`Failure::Missed`] if the member no longer has the next entries, and those of the target.
    pub(super) fn write(
        &mut self,
        objects: &Objects,
        recent: &Recent,
        now_ms: u64,
        source: &dyn Source,
    ) -> Result<Next, Failure> {
        while let Some(&(from_ms, time_ms)) = self.uncertain.last().filter(|_| self.at.term > 0) {
            let at = Position { time_ms, ..self.at };
            objects.write(Note { history: self.history, at, kind: Kind::Untimed(from_ms) }, &[])?;
            self.uncertain.pop();
        }
        if self.draft.is_none() {
            let batches = self.following(recent, now_ms, source).map_err(Failure::Missed)?;
            self.draft = self.draft(objects, recent, batches, now_ms);
        }
        let has_written = self.draft.is_some();
        if let Some(Draft { segment, object, notes }) = &self.draft {
            for note in notes {
                objects.write(note, &[])?;
            }
            objects.write_packed(&segment.to_string(), object)?;
            self.at = Position { time_ms: segment.last.time_ms.max(self.at.time_ms), ..segment.last };
            (self.draft, self.written_ms) = (None, now_ms);
            recent.release(self.at.index);
        }
        let is_complete = self.is_complete(recent);
        // The archive's time can be ahead of the clock, and must not look silent then.
        let is_idle = self.at.time_ms + HEARTBEAT_AFTER_MS <= now_ms
            || now_ms.abs_diff(self.written_ms) >= HEARTBEAT_AFTER_MS;
        // A leader that was paused may not know of its successor yet.
        if is_complete && is_idle && source.is_current() && self.is_complete(recent) {
            self.write_heartbeat(objects, Kind::Alive, now_ms)?;
        }
        // More than one segment may be waiting after a pause of the target.
        let is_behind = has_written && !is_complete && self.at.time_ms + SEGMENT_EVERY_MS < now_ms;
        self.due_ms = if is_behind { now_ms } else { now_ms + SEGMENT_EVERY_MS };
        Ok(if is_behind { Next::Now } else { Next::Later })
    }

    /// Whether the time for the next call has come. A clock that was set back delays nothing.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.due_ms || now_ms + SEGMENT_EVERY_MS < self.due_ms
    }

    /// Whether the archive has all applied entries.
    pub(super) fn is_complete(&self, recent: &Recent) -> bool {
        recent.last().is_none_or(|newest| newest.index <= self.at.index)
    }

    /// Writes that the last archived entry is still the last one.
    pub(super) fn write_heartbeat(
        &mut self,
        objects: &Objects,
        kind: Kind,
        now_ms: u64,
    ) -> Result<(), Failure> {
        let at = Position { time_ms: now_ms.max(self.at.time_ms + 1), ..self.at };
        self.note_silence(objects, at.time_ms)?;
        objects.write(Note { history: self.history, at, kind }, &[])?;
        (self.at, self.written_ms) = (at, now_ms);
        Ok(())
    }

    /// Records a silence before the history gets an object with the time `to_ms`, if that is long after its end.
    pub(super) fn note_silence(&self, objects: &Objects, to_ms: u64) -> Result<(), Failure> {
        if let Some(note) = self.silence([to_ms]) {
            objects.write(note, &[])?;
        }
        Ok(())
    }

    /// The note that covers all silences between the end of the history and these later times.
    fn silence(&self, times: impl IntoIterator<Item = u64>) -> Option<Note> {
        let (mut last_ms, mut span) = (self.at.time_ms, None);
        for time_ms in times {
            if time_ms > last_ms + JUMP_MS {
                span = Some((span.map_or(last_ms, |(from_ms, _)| from_ms), time_ms));
            }
            last_ms = time_ms;
        }
        let (from_ms, time_ms) = span.filter(|_| self.at.term > 0)?;
        Some(Note { history: self.history, at: Position { time_ms, ..self.at }, kind: Kind::Silent(from_ms) })
    }

    /// Creates the segment with these entries, if there are any.
    fn draft(
        &self,
        objects: &Objects,
        recent: &Recent,
        mut batches: Vec<Batch>,
        now_ms: u64,
    ) -> Option<Draft> {
        let (history, known) = (self.history, self.at);
        let (mut earliest_ms, mut untimed) = (known.time_ms + 1, recent.untimed());
        let last = batches.last()?.end();
        // A base has taken a later time while these writes waited to be applied.
        let overtaken = batches
            .iter()
            .find(|batch| batch.revision > known.revision)
            .map(|batch| batch.time_ms)
            .filter(|time_ms| {
                known.time_ms == self.base_ms
                    && (PRECISION_MS..JUMP_MS).contains(&known.time_ms.saturating_sub(*time_ms))
            })
            .map(|time_ms| Note { history, at: known, kind: Kind::Untimed(time_ms) });
        for batch in &mut batches {
            // The clock was behind when the member applied these entries.
            if batch.time_ms + JUMP_MS < earliest_ms {
                (earliest_ms, untimed) = (earliest_ms.max(now_ms), Some(last));
            }
            batch.time_ms = batch.time_ms.max(earliest_ms);
            earliest_ms = batch.time_ms;
        }
        let segment = Segment { history, first: batches.first()?.first(), last: batches.last()?.end() };
        let untimed = untimed.filter(|last| known.term > 0 && last.revision > known.revision).map(|last| {
            let at =
                batches.iter().map(Batch::end).find(|end| end.index >= last.index).unwrap_or(segment.last);
            Note { history, at, kind: Kind::Untimed(known.time_ms) }
        });
        let notes = untimed
            .into_iter()
            .chain(overtaken)
            .chain(self.silence(batches.iter().map(|batch| batch.time_ms)))
            .collect();
        Some(Draft { segment, object: objects.pack(&segment.to_string(), &encode(&batches)), notes })
    }

    /// Returns the next entries after the archived ones.
    ///
    /// # Errors
    /// The reason why the member no longer has them.
    fn following(&mut self, recent: &Recent, now_ms: u64, source: &dyn Source) -> Result<Vec<Batch>, String> {
        let Position { index, term, .. } = self.at;
        let ends = match recent.after(index, SEGMENT_BYTES) {
            Following::Batches(batches) => {
                self.logged = None;
                return Ok(batches);
            }
            Following::Forgotten(ends) => ends,
        };
        let logged = self.logged.take().filter(|logged| logged.index() == index);
        let mut logged = match logged {
            Some(logged) => logged,
            None => Logged::new(source.entries(index, term)?, index),
        };
        let (mut batches, mut bytes) = (Vec::new(), 0);
        for end in ends {
            let batch = match logged.batch(&end) {
                Ok(batch) => batch,
                // The next call reads the log again.
                Err(_) if !batches.is_empty() || now_ms.abs_diff(end.time_ms) < LOGGED_MS => {
                    return Ok(batches);
                }
                Err(error) => return Err(error),
            };
            bytes += batch.bytes();
            batches.push(batch);
            if bytes >= SEGMENT_BYTES {
                break;
            }
        }
        self.logged = Some(logged);
        Ok(batches)
    }
}

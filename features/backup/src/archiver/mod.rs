//! The writer of the archive: selects the leader's next object, and writes it.
//!
//! [`Archiver::step`] does limited pieces of work: a segment, a part of a base, and a piece of the upkeep. Segments therefore do
//! not wait for a long upload or listing.
//!
//! | file | topic |
//! |---|---|
//! | `admission` | whether the cluster may write to the archive |
//! | `segments`, `logged` | entries and heartbeats |
//! | `upload` | bases |
//! | `hashes` | hashes for trial restores |
//! | `upkeep`, `merge` | checks, deletions and merges |

mod admission;
mod hashes;
mod logged;
mod merge;
mod segments;
mod source;
mod upkeep;
mod upload;

use std::io;
use std::sync::Arc;

pub use admission::Refusal;
use admission::{Admission, Beginning, Decision, Member};
use hashes::Hashes;
pub use logged::Written;
use segments::Segments;
pub use source::{Image, Source};
pub use stanchion_mvcc::KvHash;
use upkeep::{Expected, Upkeep, Verdict};
use upload::Upload;

use crate::archive::{Archive, JUMP_MS, QUIET_MS, Retention};
use crate::lineage::{Lineage, LineageFile};
use crate::name::{History, Position};
use crate::note::{Cause, Descent, Kind, Note};
use crate::objects::Objects;
use crate::recent::Recent;
use crate::replay;
use crate::target::TargetError;

/// Maximum time between two bases, in milliseconds. A restore applies at most the entries of this time.
const BASE_EVERY_MS: u64 = 24 * 60 * 60 * 1000;
/// Minimum time between two bases that repair the archive, in milliseconds.
const REPAIR_EVERY_MS: u64 = 10_000;
/// Time without progress after which an upload of a base starts again, in milliseconds. The database cannot reuse pages while
/// an upload reads them.
pub const STALLED_MS: u64 = 60 * 1000;
/// Time after which a refused leader looks at the archive again, in milliseconds.
const REFUSED_MS: u64 = 10_000;
/// Time between two looks of a follower at an archive that has its log, in milliseconds.
const LEARNED_MS: u64 = 600_000;
/// Shortest and longest time between its looks otherwise, in milliseconds. The time doubles with each failure.
const LEARN_MS: (u64, u64) = (1000, 60_000);
/// Number of looks in a row without success after which a follower reports [`Condition::Elsewhere`].
const MISSES: u32 = 5;
/// Largest jump of the clock that makes no time uncertain, in milliseconds.
pub const PRECISION_MS: u64 = 1000;

/// Reason why a step failed. The next step tries again.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The target did not work.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// An object cannot be written, read or deleted.
    #[error(transparent)]
    Object(#[from] replay::Error),
    /// A listing lacks an object that can be read.
    #[error("the target does not list the object {0}, which it has stored")]
    Unlisted(String),
    /// The database cannot be read.
    #[error("the database cannot be read: {0}")]
    Image(String),
    /// The member no longer has the next entries.
    #[error("the log lacks the next entries: {0}")]
    Missed(String),
    /// The member stops before it has seen the end of the last writer.
    #[error("the last writer of the archive may still run")]
    Waiting,
    /// The member's file about the archive cannot be read or written.
    #[error("member/lineage in the data directory: {0}")]
    Lineage(io::Error),
}

/// When to call [`Archiver::step`] again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// At once.
    Now,
    /// After a pause.
    Later,
}

/// State of the archive, as far as a member has verified it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The member does not lead, or has not checked the archive yet.
    Unknown,
    /// The state at this time can be restored, in milliseconds since 1970.
    Restorable(u64),
    /// The newest state cannot be restored until a base is complete.
    Incomplete,
    /// The leader archives nothing.
    Refused(Refusal),
    /// This follower does not find the leader's writes in its own target, or lacks their key.
    Elsewhere,
}

/// Work on one history while the member leads.
#[derive(Debug)]
struct Writing {
    history: History,
    descent: Descent,
    cause: Cause,
    /// The head of the archive when the history began.
    after: Option<History>,
    /// The leader's term.
    term: u64,
    /// The notes about the writer and the origin, until the target lists them.
    notes: Vec<Note>,
    /// The highest reading of the clock, in milliseconds since 1970.
    latest_ms: u64,
    /// The previous reading. The first one is that of the previous leader's clock.
    previous_ms: u64,
    /// The times before and after the last jump ahead, until they count as uncertain.
    skipped: Option<(u64, u64)>,
    segments: Segments,
    /// Time of the newest complete base in milliseconds since 1970.
    base_ms: Option<u64>,
    upload: Option<Upload>,
    hashes: Hashes,
    upkeep: Upkeep,
}

/// Writer of one archive.
#[derive(Debug)]
pub struct Archiver {
    objects: Objects,
    recent: Arc<Recent>,
    admission: Admission,
    retention_ms: u64,
    writer: u64,
    writing: Option<Writing>,
    /// The last refusal, with the time of the next attempt.
    refused: Option<(Refusal, u64)>,
    /// Whether the leader has lost its history and has not found another one yet.
    is_displaced: bool,
    /// Time of a follower's last look at the archive, the pause after it, and its term.
    learned: Option<(u64, u64, u64)>,
    /// Number of these looks in a row that have not found the leader's writes.
    misses: u32,
    /// The last time at which members had different data. A history from before it may have that of the wrong one.
    disputed_ms: Option<u64>,
}

impl Archiver {
    /// Creates the writer of an archive. States of the last `retention_ms` milliseconds stay restorable. `writer` is a
    /// random number, which distinguishes this process from one on a copy of its data directory.
    #[must_use]
    pub fn new(
        objects: Objects,
        recent: Arc<Recent>,
        lineage: LineageFile,
        retention_ms: u64,
        writer: u64,
    ) -> Archiver {
        let admission = Admission::new(lineage);
        Archiver {
            objects,
            recent,
            admission,
            retention_ms,
            writer,
            writing: None,
            refused: None,
            is_displaced: false,
            learned: None,
            misses: 0,
            disputed_ms: None,
        }
    }

    /// The verified state of the archive.
    #[must_use]
    pub fn condition(&self) -> Condition {
        match (&self.writing, self.refused) {
            (None, Some((refusal, _))) => Condition::Refused(refusal),
            (None, None) if self.is_displaced => Condition::Incomplete,
            (None, None) if self.misses >= MISSES => Condition::Elsewhere,
            (None, None) => Condition::Unknown,
            (Some(writing), _) => match writing.upkeep.verdict {
                Some(Verdict::Sound { until_ms, .. }) => {
                    Condition::Restorable(writing.segments.at.time_ms.min(until_ms))
                }
                None if writing.base_ms.is_some() => Condition::Unknown,
                _ => Condition::Incomplete,
            },
        }
    }

    /// Takes the readings of the clock before and after a jump ahead. Only a monotonic clock can tell it from a pause.
    pub fn skip(&mut self, from_ms: u64, to_ms: u64) {
        if let Some(writing) = &mut self.writing {
            writing.skipped = Some((from_ms, to_ms));
        }
    }

    /// Notes that members have different data. A new history begins after the end of this dispute.
    pub fn note_dispute(&mut self, now_ms: u64) {
        self.disputed_ms = Some(now_ms);
    }

    /// Does the next pieces of work.
    ///
    /// # Errors
    /// [`Failure`]. Nothing is lost, unless the member truncates its log before a step succeeds.
    pub fn step(&mut self, now_ms: u64, source: &dyn Source) -> Result<Next, Failure> {
        self.recent.expire(now_ms);
        if source.is_disputed() {
            self.note_dispute(now_ms);
        }
        // A new leader has applied at least the first entry of its term.
        let Some(newest) = self.recent.last() else { return Ok(Next::Later) };
        if !source.leads() {
            (self.writing, self.refused, self.is_displaced) = (None, None, false);
            self.learn(newest, now_ms, source);
            return Ok(Next::Later);
        }
        self.misses = 0;
        if let Some(writing) = &mut self.writing {
            writing.upload.take_if(|upload| upload.active_ms + STALLED_MS < now_ms);
        }
        let logging = self.write_log(now_ms, source)?;
        let Some(writing) = &mut self.writing else { return Ok(Next::Later) };
        // A standby keeps its base until another history begins.
        let settled_ms = self.disputed_ms.take_if(|_| !source.is_disputed());
        // A beginning in the future comes from another clock, and proves nothing.
        let began_ms = writing.history.began_ms;
        if settled_ms.is_some_and(|time_ms| began_ms <= time_ms || now_ms < began_ms) {
            tracing::warn!("the backup begins with a new base, because members have had different data");
            let beginning = writing.gap();
            self.begin(beginning, newest, now_ms, source);
            return Ok(Next::Now);
        }
        let base_every_ms = BASE_EVERY_MS.min(self.retention_ms / 2);
        let uploading = writing.write_base(&self.objects, newest, base_every_ms, now_ms, source);
        // An upload that fails must not hide the result of a round.
        let expected = Expected {
            history: writing.history,
            after: writing.after,
            index: writing.segments.at.index,
            term: writing.term,
            retention: Retention { period_ms: self.retention_ms, until_ms: writing.segments.at.time_ms },
        };
        let keeping = writing.upkeep.step(&self.objects, expected, now_ms);
        if writing.upkeep.verdict == Some(Verdict::Displaced) {
            tracing::warn!("the archive has lost the history of the backup, or another one has followed it");
            (self.writing, self.is_displaced) = (None, true);
            return Ok(Next::Later);
        }
        if writing.upkeep.verdict == Some(Verdict::Contested { is_confirmed: true }) {
            tracing::error!(
                "a copy of this cluster writes to the same history of the backup; stop the copy. The backup begins with a new base"
            );
            let (root, after) = (Some(writing.descent.root), Some(writing.history));
            self.begin(
                Beginning { cause: Cause::Fork, root, timeline: None, after, last: after },
                newest,
                now_ms,
                source,
            );
            return Ok(Next::Now);
        }
        if writing.base_ms.is_some() {
            self.admission.remember(Lineage::Member(writing.descent))?;
            writing.hashes.step(&self.objects, (writing.history, writing.segments.at), now_ms, source)?;
        }
        Ok(if [logging, uploading?, keeping?].contains(&Next::Now) { Next::Now } else { Next::Later })
    }

    /// Writes the remaining entries before the member stops.
    ///
    /// # Errors
    /// [`Failure`]. The member can continue the archive after its next start.
    pub fn finish(&mut self, now_ms: u64, source: &dyn Source) -> Result<(), Failure> {
        if !source.leads() {
            return Ok(());
        }
        self.recent.expire(now_ms);
        loop {
            self.writing.iter_mut().for_each(|writing| writing.segments.due_ms = 0);
            if self.write_log(now_ms, source)? == Next::Later {
                break;
            }
        }
        match &mut self.writing {
            Some(Writing { segments, .. }) if segments.is_complete(&self.recent) && !self.recent.lags() => {
                segments.write_heartbeat(&self.objects, Kind::Stopped, now_ms)
            }
            None if self.admission.waits() => Err(Failure::Waiting),
            _ => Ok(()),
        }
    }

    /// Lets a follower compare its log with the archive from time to time. As a leader, it may no longer have these entries.
    fn learn(&mut self, newest: Position, now_ms: u64, source: &dyn Source) {
        // A new leader may need the lineage of this member, which may be the next one to leave.
        self.learned.take_if(|(.., term)| *term != newest.term);
        let (last_ms, pause_ms, _) = *self.learned.get_or_insert((now_ms, LEARN_MS.0, newest.term));
        if now_ms.abs_diff(last_ms) < pause_ms {
            return;
        }
        let member =
            Member { objects: &self.objects, recent: &self.recent, source, newest, writer: self.writer };
        let learned = self.admission.learn(&member, now_ms);
        let learned =
            learned.inspect_err(|error| tracing::info!(%error, "this follower cannot read the backup"));
        self.misses = if learned.unwrap_or(false) { 0 } else { self.misses.saturating_add(1) };
        let pause_ms = match self.misses {
            0 => LEARNED_MS,
            misses => LEARN_MS.0.saturating_mul(2_u64.saturating_pow(misses)).min(LEARN_MS.1),
        };
        self.learned = Some((now_ms, pause_ms, newest.term));
    }

    /// Finds the history to write to, and writes the next segment if it is due.
    fn write_log(&mut self, now_ms: u64, source: &dyn Source) -> Result<Next, Failure> {
        let Some(newest) = self.recent.last() else { return Ok(Next::Later) };
        // Neither the times of a history nor its timers can follow a clock that was set back.
        let is_set_back =
            |writing: &Writing| writing.latest_ms.max(writing.segments.at.time_ms) > now_ms + JUMP_MS;
        self.writing.take_if(|writing| writing.term != newest.term || is_set_back(writing));
        if self.writing.is_none() {
            self.admit(newest, now_ms, source)?;
        }
        let Some(writing) = &mut self.writing else { return Ok(Next::Later) };
        writing.read_clock(now_ms, newest.revision);
        if !writing.notes.is_empty() {
            let member =
                Member { objects: &self.objects, recent: &self.recent, source, newest, writer: self.writer };
            if !writing.announce(&member)? {
                self.writing = None;
                return Ok(Next::Later);
            }
        }
        if !writing.segments.is_due(now_ms) {
            return Ok(Next::Later);
        }
        let before_ms = writing.segments.written_ms;
        let written = writing.segments.write(&self.objects, &self.recent, now_ms, source);
        // A copy of the cluster may have taken the history over since the last write.
        if writing.segments.written_ms >= before_ms + QUIET_MS {
            writing.upkeep.doubt();
        }
        match written {
            Err(Failure::Missed(error)) => {
                tracing::warn!(
                    error,
                    "the backup has missed writes that the log no longer has; it begins with a new base"
                );
                let beginning = writing.gap();
                self.begin(beginning, newest, now_ms, source);
                self.write_log(now_ms, source)
            }
            written => written,
        }
    }

    fn admit(&mut self, newest: Position, now_ms: u64, source: &dyn Source) -> Result<(), Failure> {
        let is_waiting = |(_, next_ms): (Refusal, u64)| now_ms < next_ms && next_ms <= now_ms + REFUSED_MS;
        if self.refused.is_some_and(is_waiting) {
            return Ok(());
        }
        let member =
            Member { objects: &self.objects, recent: &self.recent, source, newest, writer: self.writer };
        let decision = self.admission.decide(&member, now_ms)?;
        let refused = self.refused.take().map(|(refusal, _)| refusal);
        self.is_displaced = false;
        match decision {
            Decision::Wait => {}
            Decision::Refuse(refusal) => {
                if refused != Some(refusal) {
                    tracing::error!(
                        reason = refusal.fact(),
                        remedy = refusal.remedy(),
                        "the backup archives nothing"
                    );
                }
                let pause_ms = if refusal == Refusal::Busy { REFUSED_MS / 10 } else { REFUSED_MS };
                self.refused = Some((refusal, now_ms + pause_ms));
            }
            Decision::Continue { history, origin, at, base, has_origin } => {
                tracing::info!(%history, index = at.index, revision = at.revision, "the backup continues");
                let mut writing = self.writing(history, origin, at, Position { time_ms: now_ms, ..newest });
                writing.notes.retain(|note| !has_origin || matches!(note.kind, Kind::Writer(_)));
                self.writing = Some(Writing { base_ms: Some(base.time_ms), ..writing });
            }
            Decision::Begin(beginning) => {
                if beginning.after.is_some() && beginning.cause != Cause::Restore {
                    tracing::warn!(
                        "the backup begins with a new base, because this log does not continue the archived one"
                    );
                } else {
                    tracing::info!("the backup begins with a base");
                }
                self.begin(beginning, newest, now_ms, source);
            }
        }
        Ok(())
    }

    /// Begins a history with the entries that the queue has.
    fn begin(&mut self, beginning: Beginning, newest: Position, now_ms: u64, source: &dyn Source) {
        let (history, descent) = beginning.name(source.cluster_id(), now_ms);
        // A segment with entries before the base connects the archive with the log of the next leader.
        let index = self.recent.first().map_or(0, |first| first - 1);
        let at = Position { index, term: 0, revision: 0, time_ms: 0 };
        let writing =
            self.writing(history, (beginning.cause, descent), at, Position { time_ms: now_ms, ..newest });
        self.writing = Some(Writing { after: beginning.after, ..writing });
    }

    /// Prepares the work on a history that ends at `at`. `now` is the last applied entry with the present time.
    fn writing(
        &self,
        history: History,
        (cause, descent): (Cause, Descent),
        at: Position,
        now: Position,
    ) -> Writing {
        let first = Position { index: self.recent.term_index().min(now.index), ..now };
        Writing {
            history,
            descent,
            cause,
            after: None,
            term: now.term,
            notes: vec![
                Note { history, at: now, kind: Kind::Origin(cause, descent) },
                Note { history, at: first, kind: Kind::Writer(self.writer) },
            ],
            latest_ms: now.time_ms,
            previous_ms: at.time_ms,
            skipped: None,
            segments: Segments::new(history, at),
            base_ms: None,
            upload: None,
            hashes: Hashes::default(),
            upkeep: Upkeep::default(),
        }
    }
}

impl Writing {
    /// The beginning of the next history of this timeline. It takes the place of one without a base.
    fn gap(&self) -> Beginning {
        let Writing { history, descent, cause, after, base_ms, .. } = *self;
        let (cause, after) = if base_ms.is_some() { (Cause::Gap, Some(history)) } else { (cause, after) };
        Beginning {
            cause,
            root: Some(descent.root),
            timeline: Some(descent.timeline),
            after,
            last: Some(history),
        }
    }

    /// Finds the times that the clock shows twice, or has skipped. `revision` is the member's newest one.
    fn read_clock(&mut self, now_ms: u64, revision: i64) {
        let archived = self.segments.at;
        if std::mem::replace(&mut self.previous_ms, now_ms) > now_ms + PRECISION_MS {
            self.segments.uncertain.push((now_ms, self.latest_ms.max(archived.time_ms)));
        }
        // A longer span has a note as a silence, which warns of its times.
        let is_due =
            |(from_ms, to_ms): &mut (u64, u64)| *to_ms <= *from_ms + JUMP_MS || revision > archived.revision;
        self.segments.uncertain.extend(self.skipped.take_if(is_due));
        self.latest_ms = self.latest_ms.max(now_ms);
    }

    /// Writes the first notes, and returns whether this process is the only writer of its term.
    ///
    /// Each writer lists the notes after it has written its own. Of two, at least one therefore sees the other.
    fn announce(&mut self, member: &Member<'_>) -> Result<bool, Failure> {
        for note in &self.notes {
            member.objects.write(note, &[])?;
        }
        let listed = member.objects.target().list(&Note::folder(self.history), "")?;
        if let Some(name) = self.notes.iter().map(Note::to_string).find(|name| !listed.contains(name)) {
            return Err(Failure::Unlisted(name));
        }
        self.notes.clear();
        Ok(!member.has_rival(&Archive::new(listed.iter().map(String::as_str)), self.history))
    }

    /// Writes the next object of a base if one is due. The database contains the entry `newest`.
    fn write_base(
        &mut self,
        objects: &Objects,
        newest: Position,
        every_ms: u64,
        now_ms: u64,
        source: &dyn Source,
    ) -> Result<Next, Failure> {
        let needs_repair = matches!(
            self.upkeep.verdict,
            Some(Verdict::Broken | Verdict::Sound { has_first_key: false, .. })
        );
        let pause_ms = if needs_repair { REPAIR_EVERY_MS } else { every_ms };
        let archived = self.segments.at;
        if self.upload.is_none() && self.base_ms.is_none_or(|base_ms| base_ms + pause_ms <= now_ms) {
            let newest = newest.max(archived);
            let earliest_ms = archived.time_ms + u64::from(newest.index > archived.index);
            self.upload = Some(Upload::begin(
                self.history,
                Position { time_ms: earliest_ms, ..newest },
                source,
                now_ms,
            )?);
        }
        let Some(upload) = &mut self.upload else { return Ok(Next::Later) };
        let has_written = match upload.write_part(objects) {
            // An image that failed cannot go on, but a part can be written again.
            Err(failure @ Failure::Image(_)) => {
                self.upload = None;
                return Err(failure);
            }
            written => written?,
        };
        upload.active_ms = now_ms;
        if has_written {
            return Ok(Next::Now);
        }
        // The database can be older than the name of the base. The segments then have the difference.
        let at = upload.base.at;
        if archived.index < at.index || archived.revision < at.revision {
            self.segments.due_ms = 0;
            return Ok(Next::Later);
        }
        self.segments.note_silence(objects, at.time_ms)?;
        if self.base_ms.is_some() {
            // A lifecycle rule of the bucket would delete an origin that is older than all states.
            objects.write(
                Note { history: self.history, at, kind: Kind::Origin(self.cause, self.descent) },
                &[],
            )?;
        }
        upload.complete(objects)?;
        tracing::info!(history = %self.history, revision = at.revision, "the backup has a new base");
        self.segments.at.time_ms = archived.time_ms.max(at.time_ms);
        self.segments.base_ms = at.time_ms;
        (self.base_ms, self.upload, self.hashes) = (Some(at.time_ms), None, Hashes::default());
        self.upkeep.verdict = None;
        self.upkeep.look_again();
        Ok(Next::Now)
    }
}

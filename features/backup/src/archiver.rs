//! The writer of the archive: decides what the leader writes next, and writes it.
//!
//! [`Archiver::step`] does one limited piece of work: a segment, then a part of a base or some deletions. Segments
//! therefore do not wait for the end of a long upload.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use stanchion_raft::Entry;

use crate::archive::Archive;
use crate::format::{Batch, Complete, Keys, PART_BYTES, encode, seal};
use crate::logged::Logged;
pub use crate::logged::Written;
use crate::name::{BASES, Base, History, Name, Position, SEGMENTS, Segment};
use crate::recent::{Following, Recent};
use crate::replay::{self, Objects};
use crate::target::{Target, TargetError};

/// Time between two segments while there are writes, in milliseconds.
const SEGMENT_EVERY_MS: u64 = 2000;
/// Size of entries that ends a segment, in bytes.
const SEGMENT_BYTES: usize = 8 << 20;
/// Maximum time between two bases, in milliseconds. A restore applies at most the entries of this time.
const BASE_EVERY_MS: u64 = 24 * 60 * 60 * 1000;
/// Time between two searches for obsolete objects, in milliseconds.
const PRUNE_EVERY_MS: u64 = 60 * 60 * 1000;
/// Time without progress after which an upload of a base starts again, in milliseconds. The database cannot reuse pages while
/// an upload reads them.
pub const STALLED_MS: u64 = 60 * 1000;
/// Time in which the member's log gets an applied entry, in milliseconds. A leader can apply it before its own disk has it.
const LOGGED_MS: u64 = 5000;
/// Number of objects that one step deletes.
const DELETIONS: usize = 16;

/// The member that the archive belongs to.
pub trait Source {
    /// Id of the cluster.
    fn cluster_id(&self) -> u64;
    /// Whether the member is the leader and has applied the first entry of its term. It then has all archived entries.
    fn leads(&self) -> bool;
    /// Opens the database as of now. It contains all entries that were applied before the call.
    ///
    /// # Errors
    /// The reason, for the log.
    fn image(&self) -> Result<Image, String>;
    /// Reads the entry at an index from the member's log. Returns `None` if the log no longer has it.
    ///
    /// # Errors
    /// The reason, for the log.
    fn entry(&self, index: u64) -> Result<Option<Entry>, String>;
    /// Reads the member's log after the entry with this index and term.
    ///
    /// # Errors
    /// The reason why the log lacks the next entries.
    fn entries(&self, index: u64, term: u64) -> Result<Written, String>;
}

/// The database at one moment.
pub struct Image {
    /// Revision of the store after the moment.
    pub revision: i64,
    /// Time after the moment, in milliseconds since 1970.
    pub time_ms: u64,
    /// Size in bytes.
    pub size: u64,
    /// Content in pieces of any length.
    pub pieces: Box<dyn Iterator<Item = Result<Bytes, String>> + Send>,
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// Reason why a step failed. The next step tries again.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The target did not work.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// The database cannot be read.
    #[error("the database cannot be read: {0}")]
    Image(String),
}

/// When to call [`Archiver::step`] again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// At once.
    Now,
    /// After a pause.
    Later,
}

/// State of the archive while the member leads.
#[derive(Debug)]
struct Log {
    history: History,
    /// Index of the last archived entry.
    index: u64,
    /// Term of that entry, or 0 if nothing is archived.
    term: u64,
    /// Time of that entry in milliseconds since 1970.
    time_ms: u64,
    /// The newest complete base.
    base: Option<Position>,
}

/// Writer of one archive.
#[derive(Debug)]
pub struct Archiver {
    target: Arc<dyn Target>,
    objects: Objects,
    recent: Arc<Recent>,
    keys: Keys,
    retention_ms: u64,
    log: Option<Log>,
    /// Reads entries that the queue has forgotten.
    logged: Option<Logged>,
    /// The next segment and its object, until it is written. Repetitions do not compress it again.
    draft: Option<(Segment, Bytes)>,
    upload: Option<Upload>,
    next_segment_ms: u64,
    next_prune_ms: u64,
    /// Objects to delete, in reverse order.
    obsolete: Vec<Name>,
    archived_until_ms: Option<u64>,
}

impl Archiver {
    /// Creates the writer of the archive in `target`. States of the last `retention_ms` milliseconds stay restorable.
    #[must_use]
    pub fn new(target: Arc<dyn Target>, recent: Arc<Recent>, keys: Keys, retention_ms: u64) -> Archiver {
        Archiver {
            objects: Objects::new(target.clone(), keys.clone()),
            target,
            recent,
            keys,
            retention_ms,
            log: None,
            logged: None,
            draft: None,
            upload: None,
            next_segment_ms: 0,
            next_prune_ms: 0,
            obsolete: Vec::new(),
            archived_until_ms: None,
        }
    }

    /// Time up to which the archive has all writes, in milliseconds since 1970. `None` while the member does not lead or
    /// the archive has no base.
    #[must_use]
    pub fn archived_until_ms(&self) -> Option<u64> {
        self.archived_until_ms
    }

    /// Does the next piece of work.
    ///
    /// # Errors
    /// [`Failure`]. Nothing is lost, unless the member truncates its log before a step succeeds.
    pub fn step(&mut self, now_ms: u64, source: &dyn Source) -> Result<Next, Failure> {
        self.recent.expire(now_ms);
        if !source.leads() {
            (self.log, self.upload, self.archived_until_ms) = (None, None, None);
            (self.logged, self.draft) = (None, None);
            return Ok(Next::Later);
        }
        self.upload.take_if(|upload| upload.active_ms + STALLED_MS < now_ms);
        // A new leader has applied at least the first entry of its term.
        let Some(newest) = self.recent.last() else { return Ok(Next::Later) };
        if self.log.is_none() {
            self.log = Some(self.begin(now_ms, source)?);
        }
        let mut next = Next::Later;
        if now_ms >= self.next_segment_ms {
            next = self.write_segment(now_ms, source)?;
        }
        let Some(log) = &self.log else { return Ok(Next::Now) };
        let base_every_ms = BASE_EVERY_MS.min(self.retention_ms / 2);
        if self.upload.is_none() && log.base.is_none_or(|base| base.time_ms + base_every_ms <= now_ms) {
            self.upload = Some(Upload::begin(log.history, newest, source, now_ms)?);
        }
        if let Some(upload) = &mut self.upload {
            match upload.step(&*self.target, &self.keys) {
                Ok(None) => upload.active_ms = now_ms,
                Ok(Some(base)) => {
                    tracing::info!(revision = base.revision, "the backup has a new base");
                    self.log.iter_mut().for_each(|log| log.base = Some(base));
                    self.upload = None;
                }
                Err(failure) => {
                    // An image that failed cannot go on, but a part can be written again.
                    if matches!(failure, Failure::Image(_)) {
                        self.upload = None;
                    }
                    return Err(failure);
                }
            }
            return Ok(Next::Now);
        }
        if self.prune(now_ms)? == Next::Now {
            next = Next::Now;
        }
        Ok(next)
    }

    /// Writes the remaining entries before the member stops.
    ///
    /// # Errors
    /// [`Failure`]. The member can continue the archive after its next start.
    pub fn finish(&mut self, now_ms: u64, source: &dyn Source) -> Result<(), Failure> {
        if source.leads() && self.recent.last().is_some() {
            if self.log.is_none() {
                self.log = Some(self.begin(now_ms, source)?);
            }
            while self.write_segment(now_ms, source)? == Next::Now {}
        }
        Ok(())
    }

    /// Continues the last history if this member's log follows it. Otherwise begins another one.
    fn begin(&self, now_ms: u64, source: &dyn Source) -> Result<Log, Failure> {
        let cluster_id = source.cluster_id();
        let names = self.target.list(BASES, "")?;
        let archive = Archive::new(names.iter().map(String::as_str));
        let mut bases = archive.newest_bases(cluster_id).peekable();
        let is_empty = bases.peek().is_none();
        for Base { history, at } in bases {
            let folder = format!("{SEGMENTS}{history}/");
            let mut segments = self.target.list(&folder, &Segment::after(history, at.index))?;
            if segments.is_empty() {
                // The archive ended with the base. An earlier segment has its last entry.
                segments = self.target.list(&folder, "")?;
            }
            let last = segments.iter().filter_map(|name| match Name::parse(name) {
                Some(Name::Segment(segment)) => Some(segment),
                _ => None,
            });
            let Some(last) = last.max_by_key(|segment| segment.last) else { continue };
            match self.objects.segment(&last) {
                Ok(batches) if self.recent.follows(&batches) || self.is_logged(&batches, source) => {
                    let Position { index, term, revision, time_ms } = last.last;
                    tracing::info!(index, revision, "the backup continues");
                    return Ok(Log { history, index, term, time_ms, base: Some(at) });
                }
                Err(replay::Error::Target(error)) => return Err(error.into()),
                Err(error) => tracing::warn!(%error, "the last segment of the backup is unusable"),
                Ok(_) => {}
            }
        }
        if is_empty {
            tracing::info!("the backup begins with a base");
        } else {
            tracing::warn!(
                "the backup begins with a new base, because this log does not continue the archived one"
            );
        }
        Ok(self.begin_history(now_ms, cluster_id))
    }

    /// Begins a history with the entries that the queue has.
    fn begin_history(&self, now_ms: u64, cluster_id: u64) -> Log {
        // A segment with entries before the base connects the archive with the log of the next leader.
        let index = self.recent.first().map_or(0, |first| first - 1);
        Log { history: History { began_ms: now_ms, cluster_id }, index, term: 0, time_ms: now_ms, base: None }
    }

    /// Whether the queue has forgotten the last archived entry, but the member's log has it.
    fn is_logged(&self, archived: &[Batch], source: &dyn Source) -> bool {
        let Some(last) = archived.last().and_then(|batch| batch.entries.last()) else { return false };
        if self.recent.first().is_none_or(|first| first <= last.index) {
            return false;
        }
        match source.entry(last.index) {
            Ok(own) => own.as_ref() == Some(last),
            Err(error) => {
                tracing::warn!(error, "the log cannot be read for the backup");
                false
            }
        }
    }

    /// Returns the next entries after the archived ones, at `index` and `term`.
    ///
    /// # Errors
    /// The reason why the member no longer has them.
    fn following(
        &mut self,
        (index, term): (u64, u64),
        now_ms: u64,
        source: &dyn Source,
    ) -> Result<Vec<Batch>, String> {
        let ends = match self.recent.after(index, SEGMENT_BYTES) {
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
                Err(_) if !batches.is_empty() || now_ms < end.time_ms + LOGGED_MS => return Ok(batches),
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

    /// Creates the segment with the next entries. Returns `None` if there are none.
    ///
    /// # Errors
    /// The reason why the member no longer has them.
    fn next_segment(&mut self, now_ms: u64, source: &dyn Source) -> Result<Option<(Segment, Bytes)>, String> {
        let Some(Log { history, index, term, .. }) = self.log else { return Ok(None) };
        let batches = self.following((index, term), now_ms, source)?;
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Ok(None) };
        let segment = Segment { history, first: first.first(), last: last.end() };
        let name = segment.to_string();
        Ok(Some((segment, seal(&name, &encode(&batches), &self.keys))))
    }

    /// Writes the entries that the archive lacks.
    fn write_segment(&mut self, now_ms: u64, source: &dyn Source) -> Result<Next, Failure> {
        if self.draft.is_none() {
            self.draft = match self.next_segment(now_ms, source) {
                Ok(next) => next,
                Err(error) => {
                    tracing::warn!(
                        error,
                        "the backup has missed writes that the log no longer has; it begins with a new base"
                    );
                    (self.log, self.upload) = (Some(self.begin_history(now_ms, source.cluster_id())), None);
                    return Ok(Next::Now);
                }
            };
        }
        let Some(log) = &mut self.log else { return Ok(Next::Later) };
        let has_written = self.draft.is_some();
        if let Some((segment, object)) = &self.draft {
            self.target.put(&segment.to_string(), object.clone())?;
            let last = segment.last;
            (log.index, log.term, log.time_ms) = (last.index, last.term, last.time_ms);
            self.draft = None;
            self.recent.release(last.index);
        }
        let is_complete = self.recent.last().is_none_or(|newest| newest.index <= log.index);
        if log.base.is_some() {
            self.archived_until_ms = Some(if is_complete { now_ms } else { log.time_ms });
        }
        // More than one segment may be waiting after a pause of the target.
        let is_behind = has_written && !is_complete && log.time_ms + SEGMENT_EVERY_MS < now_ms;
        self.next_segment_ms = if is_behind { now_ms } else { now_ms + SEGMENT_EVERY_MS };
        Ok(if is_behind { Next::Now } else { Next::Later })
    }

    /// Deletes some obsolete objects. Looks for them from time to time.
    fn prune(&mut self, now_ms: u64) -> Result<Next, Failure> {
        if self.obsolete.is_empty() && now_ms >= self.next_prune_ms {
            let names = self.target.list("", "")?;
            let archive = Archive::new(names.iter().map(String::as_str));
            self.obsolete = archive.obsolete(now_ms.saturating_sub(self.retention_ms));
            self.obsolete.reverse();
            self.next_prune_ms = now_ms + PRUNE_EVERY_MS;
        }
        for _ in 0..DELETIONS {
            let Some(name) = self.obsolete.last() else { return Ok(Next::Later) };
            self.target.delete(&name.to_string())?;
            self.obsolete.pop();
        }
        Ok(Next::Now)
    }
}

/// A base that is being written.
struct Upload {
    base: Base,
    image: Image,
    hash: Context,
    /// Content that is not written yet.
    waiting: Vec<u8>,
    is_read: bool,
    parts: u64,
    size: u64,
    /// Time of the last success in milliseconds since 1970.
    active_ms: u64,
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload").field("base", &self.base).field("parts", &self.parts).finish_non_exhaustive()
    }
}

impl Upload {
    /// Opens the database. `newest` is an entry that it contains.
    fn begin(
        history: History,
        newest: Position,
        source: &dyn Source,
        now_ms: u64,
    ) -> Result<Upload, Failure> {
        let image = source.image().map_err(Failure::Image)?;
        let at = Position { revision: image.revision, time_ms: image.time_ms, ..newest };
        Ok(Upload {
            base: Base { history, at },
            image,
            hash: Context::new(&SHA256),
            waiting: Vec::new(),
            is_read: false,
            parts: 0,
            size: 0,
            active_ms: now_ms,
        })
    }

    /// Writes the next object. Returns the position of the base after the last one.
    fn step(&mut self, target: &dyn Target, keys: &Keys) -> Result<Option<Position>, Failure> {
        while self.waiting.len() < PART_BYTES && !self.is_read {
            match self.image.pieces.next() {
                Some(piece) => {
                    let piece = piece.map_err(Failure::Image)?;
                    self.hash.update(&piece);
                    self.size += piece.len() as u64;
                    self.waiting.extend_from_slice(&piece);
                }
                None => self.is_read = true,
            }
        }
        let put = |name: Name, content: &[u8]| {
            let name = name.to_string();
            target.put(&name, seal(&name, content, keys))
        };
        if self.is_read && self.size != self.image.size {
            return Err(Failure::Image(format!("it ended after {} of {} bytes", self.size, self.image.size)));
        }
        if self.waiting.is_empty() {
            let hash = self.hash.clone().finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
            let complete = Complete { parts: self.parts, size: self.size, hash };
            put(Name::Complete(self.base), &complete.encode())?;
            return Ok(Some(self.base.at));
        }
        let part = self.waiting.len().min(PART_BYTES);
        put(Name::Part(self.base, self.parts), &self.waiting[..part])?;
        self.waiting.drain(..part);
        self.parts += 1;
        Ok(None)
    }
}

//! Decides whether a cluster may write to an archive: only if it descends from the archive's newest history.
//!
//! | evidence | decision |
//! |---|---|
//! | the archive has no base | the first history begins |
//! | the member has just started, and the last writer is neither stopped nor silent | it waits: it may be a copy of that writer |
//! | the log has the last archived entries | the history continues |
//! | the log no longer has them, and the member remembers the history's timeline | a history of the same timeline begins |
//! | the member was restored from the archive, or its log left the remembered timeline | a new timeline begins when the old one is silent |
//! | anything else | refusal |

use stanchion_raft::{Entry, EntryType};

use super::{Failure, Source};
use crate::archive::{Archive, QUIET_MS};
use crate::lineage::{Lineage, LineageFile};
use crate::name::{History, Name, Position, Segment};
use crate::note::{Cause, Descent};
use crate::objects::Objects;
use crate::recent::Recent;
use crate::replay::Error;

/// Number of last segments that are searched for a request to compare.
const COMPARED_SEGMENTS: usize = 8;
/// Time by which the archive may be ahead of the leader's clock, in milliseconds. Its times cannot decrease within a history.
pub(super) const AHEAD_MS: u64 = 60_000;

/// Time after which a leader that waits for the silence of the last writer reports a refusal, in milliseconds.
const PATIENCE_MS: u64 = 2 * QUIET_MS;

/// Reason why a leader archives nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The cluster does not descend from the archive.
    Foreign,
    /// A restored cluster or a copy has continued the archive.
    Replaced,
    /// The cluster descends from the archive, but its predecessor still writes.
    Busy,
    /// The member cannot decrypt the archive.
    Key,
}

impl Refusal {
    /// All reasons.
    pub const ALL: [Refusal; 4] = [Refusal::Foreign, Refusal::Replaced, Refusal::Busy, Refusal::Key];

    /// The word in metrics.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Refusal::Foreign => "foreign",
            Refusal::Replaced => "replaced",
            Refusal::Busy => "busy",
            Refusal::Key => "key",
        }
    }

    /// Description of the problem.
    #[must_use]
    pub fn fact(self) -> &'static str {
        match self {
            Refusal::Foreign => {
                "the archive has the data of another cluster, or of this one before it started empty"
            }
            Refusal::Replaced => "a restored cluster or a copy of this one has continued the archive",
            Refusal::Busy => "the cluster that this one replaces still writes to the archive",
            Refusal::Key => "the archive is encrypted with a key that the leader lacks",
        }
    }

    /// Advice for the operator.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Refusal::Foreign => {
                "to get the archived data back, run `stanchion util restore`; to keep the present data, set --backup-to to an \
                 empty folder"
            }
            Refusal::Replaced => {
                "stop the cluster with the wrong data; if this one stays, set its --backup-to to an empty folder"
            }
            Refusal::Busy => {
                "stop the old cluster; if this one is a copy for tests, set its --backup-to to an empty folder"
            }
            Refusal::Key => "give all members a --backup-key-file with the keys of the archive",
        }
    }
}

/// A leader's decision about an archive.
#[derive(Clone, Copy, Debug)]
pub(super) enum Decision {
    /// It continues a history after an entry.
    Continue {
        history: History,
        descent: Descent,
        at: Position,
        base: Position,
        has_origin: bool,
    },
    /// It begins a history.
    Begin(Beginning),
    /// It looks again soon, because the last writer may still run.
    Wait,
    Refuse(Refusal),
}

/// Facts for a new history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beginning {
    pub(super) cause: Cause,
    /// `None` if the history has no ancestor.
    pub(super) root: Option<History>,
    /// `None` if the history begins a timeline.
    pub(super) timeline: Option<History>,
    /// The head of the archive until the history has a base.
    pub(super) after: Option<History>,
}

/// Result of comparing the member's log with the head of the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// It has the entries of the last segment, which ends here.
    Same(Position),
    /// It has other entries, or ends before the archive.
    Differs,
    /// It no longer has these entries, or they cannot be read.
    Unknown,
    /// The member lacks the key.
    Locked,
}

/// The member's knowledge about its archive.
#[derive(Debug)]
pub(super) struct Admission {
    file: LineageFile,
    /// Content of the file, once it is read.
    known: Option<Option<Lineage>>,
    /// End of the archive while a predecessor may write, and the time at which it was first seen.
    watched: Option<(Position, u64)>,
    /// Whether this process has written the archive, or has followed the leader that did. Otherwise it may run on a copy of the
    /// data directory: the log of a copy has the last archived entries, too.
    is_insider: bool,
    /// Time of the first [`Decision::Wait`] in a row, in milliseconds since 1970.
    waits_since_ms: Option<u64>,
}

impl Admission {
    pub(super) fn new(file: LineageFile) -> Admission {
        Admission { file, known: None, watched: None, is_insider: false, waits_since_ms: None }
    }

    fn known(&mut self) -> Result<Option<Lineage>, Failure> {
        if self.known.is_none() {
            self.known = Some(self.file.read().map_err(Failure::Lineage)?);
        }
        Ok(self.known.flatten())
    }

    pub(super) fn remember(&mut self, lineage: Lineage) -> Result<(), Failure> {
        if self.known()? != Some(lineage) {
            self.file.write(lineage).map_err(Failure::Lineage)?;
            self.known = Some(Some(lineage));
        }
        Ok(())
    }

    /// Lets a follower remember that the archive has its log. Returns whether it has, up to the term of the present leader.
    pub(super) fn learn(&mut self, member: &Comparison<'_>) -> Result<bool, Failure> {
        let archive = Archive::outline(member.objects.target(), member.newest.index)?;
        let Some(head) = archive.head() else { return Ok(false) };
        let lineage = Lineage::Member(archive.descent(head));
        if self.known()? != Some(lineage) && matches!(member.compare(&archive, head)?, Evidence::Same(_)) {
            self.remember(lineage)?;
        }
        let is_current = self.known()? == Some(lineage)
            && archive.end(head).is_some_and(|end| end.term == member.newest.term);
        // Until their first election, the members of a copy have the archived term, too.
        let is_current = is_current && member.source.has_leader();
        self.is_insider |= is_current;
        Ok(is_current)
    }

    /// Decides for a leader.
    pub(super) fn decide(&mut self, member: &Comparison<'_>, now_ms: u64) -> Result<Decision, Failure> {
        let decision = self.weigh(member, now_ms)?;
        self.is_insider |= matches!(decision, Decision::Continue { .. } | Decision::Begin(_));
        if !matches!(decision, Decision::Wait) {
            self.waits_since_ms = None;
        } else if *self.waits_since_ms.get_or_insert(now_ms) + PATIENCE_MS <= now_ms {
            return Ok(Decision::Refuse(Refusal::Busy));
        }
        Ok(decision)
    }

    /// Whether the last decision was to wait.
    pub(super) fn waits(&self) -> bool {
        self.waits_since_ms.is_some()
    }

    fn weigh(&mut self, member: &Comparison<'_>, now_ms: u64) -> Result<Decision, Failure> {
        let known = self.known()?;
        let archive = Archive::outline(member.objects.target(), member.newest.index)?;
        let after = archive.head();
        let begin = |cause, root, timeline| Decision::Begin(Beginning { cause, root, timeline, after });
        let head = after.and_then(|head| Some((head, archive.end(head)?, archive.bases(head).next_back()?)));
        let Some((history, end, base)) = head else {
            return Ok(match known {
                Some(Lineage::Member(own)) => begin(Cause::Gap, Some(own.root), Some(own.timeline)),
                Some(Lineage::Restored(from)) => begin(Cause::Restore, Some(from.root), None),
                Some(Lineage::Foreign(_)) | None => begin(Cause::First, None, None),
            });
        };
        let (descent, has_origin) = (archive.descent(history), archive.origin(history).is_some());
        let after_gap = begin(Cause::Gap, Some(descent.root), Some(descent.timeline));
        let is_restored = known == Some(Lineage::Restored(descent));
        let is_member = known == Some(Lineage::Member(descent));
        let is_candidate = is_restored || history.cluster_id == member.source.cluster_id();
        let evidence = if is_candidate { member.compare(&archive, history)? } else { Evidence::Differs };
        let is_later = member.newest.term >= end.term && member.newest.revision >= end.revision;
        let has_ended = archive.is_stopped(history) || self.is_quiet(end, now_ms);
        let goes_on = matches!(evidence, Evidence::Same(_)) || evidence == Evidence::Unknown && is_member;
        Ok(match evidence {
            _ if goes_on && !has_ended && !self.is_insider => Decision::Wait,
            Evidence::Locked => Decision::Refuse(Refusal::Key),
            Evidence::Same(_) if end.time_ms > now_ms + AHEAD_MS => after_gap,
            Evidence::Same(last) => {
                // If the last segments are lost, the times of their entries are free again.
                let at =
                    if end.index > last.index { last } else { Position { time_ms: end.time_ms, ..last } };
                Decision::Continue { history, descent, at, base: base.at, has_origin }
            }
            Evidence::Unknown if is_member => after_gap,
            _ if is_member || is_restored => {
                if has_ended {
                    begin(if is_member { Cause::Fork } else { Cause::Restore }, Some(descent.root), None)
                } else {
                    Decision::Refuse(Refusal::Busy)
                }
            }
            // The writer of format 1 left no file. A cluster that started empty has met the archive before it got so far.
            Evidence::Unknown if !has_origin && is_later && known != Some(Lineage::Foreign(descent)) => {
                after_gap
            }
            _ => match known {
                Some(Lineage::Member(own) | Lineage::Restored(own)) if own.root == descent.root => {
                    Decision::Refuse(Refusal::Replaced)
                }
                Some(Lineage::Member(_) | Lineage::Restored(_)) => Decision::Refuse(Refusal::Foreign),
                Some(Lineage::Foreign(_)) | None => {
                    self.remember(Lineage::Foreign(descent))?;
                    Decision::Refuse(Refusal::Foreign)
                }
            },
        })
    }

    /// Whether the archive has not grown for a while, by its own times or by observation.
    fn is_quiet(&mut self, end: Position, now_ms: u64) -> bool {
        self.watched.take_if(|(watched, _)| *watched != end);
        let (_, since_ms) = *self.watched.get_or_insert((end, now_ms));
        since_ms.min(end.time_ms) + QUIET_MS <= now_ms
    }
}

/// Comparison of a member's log with an archive.
pub(super) struct Comparison<'a> {
    pub(super) objects: &'a Objects,
    pub(super) recent: &'a Recent,
    pub(super) source: &'a dyn Source,
    /// The last applied entry.
    pub(super) newest: Position,
}

impl Comparison<'_> {
    /// Compares the last archived entry and the last archived request with the log.
    ///
    /// A new cluster can have the ids, indexes, terms and empty entries of an earlier one. Requests differ, because they contain
    /// the time.
    fn compare(&self, archive: &Archive, history: History) -> Result<Evidence, Failure> {
        let Some(base) = archive.bases(history).next_back() else { return Ok(Evidence::Unknown) };
        match self.objects.read(Name::Complete(base)) {
            Err(error) if error.lacks_key() => return Ok(Evidence::Locked),
            Err(error @ Error::Read { .. }) => return Err(error.into()),
            _ => {}
        }
        let mut segments: Vec<Segment> = archive.segments(history).collect();
        segments.sort_by_key(|segment| std::cmp::Reverse(segment.last));
        let is_other = history.cluster_id != self.source.cluster_id()
            || archive.end(history).is_some_and(|end| end.index > self.newest.index);
        let mut evidence = if is_other { Evidence::Differs } else { Evidence::Unknown };
        for (n, segment) in segments.iter().take(COMPARED_SEGMENTS).enumerate() {
            let batches = match self.objects.segment(segment) {
                Ok(batches) => batches,
                Err(error @ Error::Read { .. }) => return Err(error.into()),
                // An old key may be gone if the base has these entries.
                Err(error)
                    if error.lacks_key()
                        && (segment.last.index > base.at.index || !self.objects.has_keys()) =>
                {
                    return Ok(Evidence::Locked);
                }
                Err(error) => {
                    tracing::warn!(%error, "one of the last segments of the backup is unusable");
                    break;
                }
            };
            if is_other {
                break;
            }
            let mut entries = batches.iter().flat_map(|batch| &batch.entries);
            if n == 0 {
                evidence = match entries.clone().next_back().and_then(|last| self.has(last)) {
                    Some(true) => Evidence::Same(segment.last),
                    Some(false) => return Ok(Evidence::Differs),
                    None => break,
                };
            }
            if let Some(request) =
                entries.rfind(|entry| entry.entry_type == EntryType::Normal && !entry.data.is_empty())
            {
                return Ok(if self.has(request) == Some(false) { Evidence::Differs } else { evidence });
            }
        }
        Ok(evidence)
    }

    /// Whether the log has this entry. `None` if it has none at this index.
    fn has(&self, archived: &Entry) -> Option<bool> {
        let logged = || {
            let read = self.source.entry(archived.index);
            read.inspect_err(|error| tracing::warn!(error, "the log cannot be read for the backup")).ok()?
        };
        let own = self.recent.entry(archived.index).or_else(logged)?;
        Some(own == *archived)
    }
}

//! Decides whether a cluster may write to an archive: only if it descends from the archive's newest history.
//!
//! | evidence | decision |
//! |---|---|
//! | the archive has no base | the first history begins |
//! | the member has just started, and the last writer is neither stopped nor silent | it waits: it may be a copy of that writer |
//! | the log has the last archived entries | the history continues |
//! | the same, but another process has announced itself as the writer of this term | a new timeline begins when the old one is silent |
//! | the log no longer has them, and the member remembers the history's timeline | a history of the same timeline begins |
//! | the member was restored from the archive, or its log left the remembered timeline | a new timeline begins when the old one is silent |
//! | anything else | refusal |
//!
//! A member that has joined later remembers nothing. The others pass their lineage on through the archive: they write the
//! origin of the history that they would begin, and a leader without a lineage takes it from such an origin. A follower does so
//! if its leader writes nothing. A leader does so if the members change while it waits.

use super::{Failure, Source};
use crate::archive::{Archive, JUMP_MS, QUIET_MS};
use crate::evidence::{Evidence, Log};
use crate::lineage::{Lineage, LineageFile};
use crate::name::{History, Position};
use crate::note::{Cause, Descent, Kind, Note};
use crate::objects::Objects;
use crate::recent::Recent;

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
            Refusal::Busy => "the cluster that this one replaces has just written to the archive",
            Refusal::Key => "the archive is encrypted with a key that the leader lacks",
        }
    }

    /// Advice for the operator.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Refusal::Foreign => {
                "if the cluster has its data, check the space and permissions of the target: a new member needs a note of an older \
                 one there. Otherwise, to get the archived data back, run `stanchion util restore`; to keep the present data, set \
                 --backup-to to an empty folder. If this cluster was restored already, only start the restored member"
            }
            Refusal::Replaced => {
                "stop the cluster with the wrong data; if this one stays, set its --backup-to to an empty folder"
            }
            Refusal::Busy => {
                "this ends some seconds after the old cluster has stopped; if this one is a copy for tests, set its \
                 --backup-to to an empty folder"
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
        origin: (Cause, Descent),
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
    /// The last history of the archive, also if it has no base.
    pub(super) last: Option<History>,
}

impl Beginning {
    /// Names the history and its relatives.
    pub(super) fn name(&self, cluster_id: u64, now_ms: u64) -> (History, Descent) {
        // The names of histories have their order, also if clocks differ.
        let began_ms = self.last.map_or(now_ms, |last| now_ms.max(last.began_ms.saturating_add(1)));
        let history = History { began_ms, cluster_id };
        (history, Descent { root: self.root.unwrap_or(history), timeline: self.timeline.unwrap_or(history) })
    }

    /// The beginning of a history that follows the head of an archive, which has this descent.
    fn after(archive: &Archive, cause: Cause, descent: Option<Descent>) -> Beginning {
        Beginning {
            cause,
            root: descent.map(|descent| descent.root),
            timeline: descent.map(|descent| descent.timeline).filter(|_| cause == Cause::Gap),
            after: archive.head(),
            last: archive.histories().next_back(),
        }
    }
}

/// Observation of an archive whose last writer may still run.
#[derive(Clone, Copy, Debug)]
struct Watch {
    end: Position,
    /// Time of the last look, in milliseconds since 1970.
    looked_ms: u64,
    /// Time for which the end has not moved, in milliseconds.
    quiet_ms: u64,
}

/// The member's knowledge about its archive.
#[derive(Debug)]
pub(super) struct Admission {
    file: LineageFile,
    /// Content of the file, once it is read.
    known: Option<Option<Lineage>>,
    watch: Option<Watch>,
    /// Whether this process has written the archive, or has followed the leader that did. Otherwise it may run on a copy of the
    /// data directory: the log of a copy has the last archived entries, too.
    is_insider: bool,
    /// Time of the first [`Decision::Wait`] in a row, in milliseconds since 1970.
    waits_since_ms: Option<u64>,
}

impl Admission {
    pub(super) fn new(file: LineageFile) -> Admission {
        Admission { file, known: None, watch: None, is_insider: false, waits_since_ms: None }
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

    /// Lets a follower remember that the archive has its log. Returns whether it has, up to the term of the present leader,
    /// and the follower has its key.
    pub(super) fn learn(&mut self, member: &Member<'_>, now_ms: u64) -> Result<bool, Failure> {
        let archive = Archive::outline(member.objects.target(), member.newest.index)?;
        let Some((head, end)) = archive.head().and_then(|head| Some((head, archive.end(head)?))) else {
            return Ok(false);
        };
        let (known, has_term) = (self.known()?, end.term == member.newest.term);
        let (descent, evidence) = member.relate(&archive, head, known)?;
        if !has_term || known != Some(Lineage::Member(archive.descent(head))) {
            if matches!(evidence, Evidence::Same(_)) {
                self.remember(Lineage::Member(descent))?;
            }
            // A leader that has announced itself needs no help.
            let is_written = archive.writers(head).any(|(term, _)| term >= member.newest.term);
            if !(is_written && matches!(evidence, Evidence::Same(_))) {
                member.vouch(&archive, (descent, evidence), self.known()?, now_ms)?;
            }
        }
        // Until their first election, the members of a copy have the archived term, too.
        let is_current =
            has_term && self.known()? == Some(Lineage::Member(descent)) && member.source.has_leader();
        self.is_insider |= is_current;
        Ok(is_current && evidence != Evidence::Locked)
    }

    /// Decides for a leader.
    pub(super) fn decide(&mut self, member: &Member<'_>, now_ms: u64) -> Result<Decision, Failure> {
        let archive = Archive::outline(member.objects.target(), member.newest.index)?;
        let decision = self.weigh(member, &archive, now_ms)?;
        self.is_insider |= matches!(decision, Decision::Continue { .. } | Decision::Begin(_));
        // The new members may replace all others before the wait ends.
        if matches!(decision, Decision::Wait | Decision::Refuse(Refusal::Busy))
            && member.recent.has_changed_members()
            && let Some(head) = archive.head()
        {
            let known = self.known()?;
            member.vouch(&archive, member.relate(&archive, head, known)?, known, now_ms)?;
        }
        if !matches!(decision, Decision::Wait) {
            self.waits_since_ms = None;
        } else if self.waits_since_ms.get_or_insert(now_ms).abs_diff(now_ms) >= PATIENCE_MS {
            return Ok(Decision::Refuse(Refusal::Busy));
        }
        Ok(decision)
    }

    /// Whether the last decision was to wait.
    pub(super) fn waits(&self) -> bool {
        self.waits_since_ms.is_some()
    }

    fn weigh(&mut self, member: &Member<'_>, archive: &Archive, now_ms: u64) -> Result<Decision, Failure> {
        let known = self.known()?;
        let begin = |cause, descent| Decision::Begin(Beginning::after(archive, cause, descent));
        let head = archive
            .head()
            .and_then(|head| Some((head, archive.end(head)?, archive.bases(head).next_back()?)));
        let Some((history, end, base)) = head else {
            return Ok(match known {
                Some(Lineage::Member(own)) => begin(Cause::Gap, Some(own)),
                Some(Lineage::Restored(from)) => begin(Cause::Restore, Some(from)),
                Some(Lineage::Foreign(_)) | None => begin(Cause::First, None),
            });
        };
        let (descent, evidence) = member.relate(archive, history, known)?;
        let (origin, after_gap) = (archive.origin(history), begin(Cause::Gap, Some(descent)));
        let is_restored = known == Some(Lineage::Restored(descent));
        let is_member = known == Some(Lineage::Member(descent));
        let is_later = member.newest.term >= end.term && member.newest.revision >= end.revision;
        let is_quiet = self.is_quiet(end, now_ms);
        let has_ended = is_quiet || archive.is_stopped(history);
        let goes_on = matches!(evidence, Evidence::Same(_)) || evidence == Evidence::Unknown && is_member;
        Ok(match evidence {
            _ if goes_on && member.has_rival(archive, history) => {
                if is_quiet {
                    begin(Cause::Fork, Some(descent))
                } else {
                    Decision::Wait
                }
            }
            _ if goes_on && !has_ended && !self.is_insider => Decision::Wait,
            Evidence::Locked => Decision::Refuse(Refusal::Key),
            Evidence::Same(_) if end.time_ms > now_ms + JUMP_MS => after_gap,
            Evidence::Same(last) => {
                // If the last segments are lost, the times of their entries are free again.
                let at =
                    if end.index > last.index { last } else { Position { time_ms: end.time_ms, ..last } };
                let (has_origin, origin) =
                    (origin.is_some(), origin.unwrap_or((cause(history, descent), descent)));
                Decision::Continue { history, origin, at, base: base.at, has_origin }
            }
            Evidence::Unknown if is_member => after_gap,
            _ if is_member && has_ended => begin(Cause::Fork, Some(descent)),
            _ if is_restored && has_ended => begin(Cause::Restore, Some(descent)),
            _ if is_member || is_restored => {
                if now_ms.abs_diff(end.time_ms) < QUIET_MS {
                    Decision::Refuse(Refusal::Busy)
                } else {
                    Decision::Wait
                }
            }
            // The writer of format 1 left no file. A cluster that started empty has met the archive before it got so far.
            Evidence::Unknown if origin.is_none() && is_later && known != Some(Lineage::Foreign(descent)) => {
                after_gap
            }
            _ => match known {
                Some(Lineage::Member(own) | Lineage::Restored(own)) if own.root == descent.root => {
                    Decision::Refuse(Refusal::Replaced)
                }
                Some(Lineage::Member(_) | Lineage::Restored(_)) => Decision::Refuse(Refusal::Foreign),
                Some(Lineage::Foreign(_)) | None => {
                    let is_contradicted = evidence == Evidence::Differs || !is_later;
                    match member.inherit(archive, descent, is_contradicted, known) {
                        None => {}
                        Some(lineage @ Lineage::Foreign(_)) => self.remember(lineage)?,
                        Some(lineage) => {
                            self.remember(lineage)?;
                            return self.weigh(member, archive, now_ms);
                        }
                    }
                    Decision::Refuse(Refusal::Foreign)
                }
            },
        })
    }

    /// Whether this member has seen that the archive does not grow. The archive's own times come from another clock.
    fn is_quiet(&mut self, end: Position, now_ms: u64) -> bool {
        self.watch.take_if(|watch| watch.end != end);
        let watch = self.watch.get_or_insert(Watch { end, looked_ms: now_ms, quiet_ms: 0 });
        // Neither a jump of the own clock nor an outage of the target is a silence of the writer.
        watch.quiet_ms += now_ms.saturating_sub(watch.looked_ms).min(QUIET_MS / 4);
        watch.looked_ms = now_ms;
        watch.quiet_ms >= QUIET_MS
    }
}

/// The cause of a history without an origin, as far as its descent shows it.
fn cause(history: History, descent: Descent) -> Cause {
    if descent.root == history {
        Cause::Upgrade
    } else if descent.timeline != history {
        Cause::Gap
    } else if descent.root.cluster_id == history.cluster_id {
        Cause::Fork
    } else {
        Cause::Restore
    }
}

/// A running member with its archive.
pub(super) struct Member<'a> {
    pub(super) objects: &'a Objects,
    pub(super) recent: &'a Recent,
    pub(super) source: &'a dyn Source,
    /// The last applied entry.
    pub(super) newest: Position,
    /// Id of this process as a writer.
    pub(super) writer: u64,
}

impl Member<'_> {
    fn relate(
        &self,
        archive: &Archive,
        history: History,
        lineage: Option<Lineage>,
    ) -> Result<(Descent, Evidence), Failure> {
        let logged = |index| {
            let read = self.source.entry(index);
            read.inspect_err(|error| tracing::warn!(error, "the log cannot be read for the backup")).ok()?
        };
        let entry = &|index| self.recent.entry(index).or_else(|| logged(index));
        let log = Log { cluster_id: self.source.cluster_id(), last_index: self.newest.index, entry, lineage };
        Ok(log.relate(self.objects, archive, history)?)
    }

    /// Whether another process has announced itself as the writer of this member's term, or of a later one.
    pub(super) fn has_rival(&self, archive: &Archive, history: History) -> bool {
        archive.writers(history).any(|(term, id)| term >= self.newest.term && id != self.writer)
    }

    /// The last origin that a cluster with this id has written behind the head, and whether this member's log has reached it.
    fn pending_origin(&self, archive: &Archive) -> Option<(Cause, Descent, bool)> {
        // Another member may have written it during the listing.
        let Position { index, term, revision, .. } = self.recent.last().unwrap_or(self.newest);
        let head = archive.head()?;
        let end = archive.end(head)?;
        let own =
            archive.histories().filter(|other| *other > head && other.cluster_id == self.source.cluster_id());
        own.flat_map(|history| archive.notes(history)).rev().find_map(|Note { kind, at, .. }| match kind {
            // The head has been continued instead.
            Kind::Origin(Cause::Gap, _) if at.index < end.index => None,
            // Earlier releases leave the position empty.
            Kind::Origin(cause, descent) if at.term > 0 => {
                Some((cause, descent, at.index <= index && at.term <= term && at.revision <= revision))
            }
            _ => None,
        })
    }

    /// Writes the origin of the history that this member would begin, so that a leader without a lineage can begin one. The other
    /// arguments describe its relation to the head. Without a proof of its descent, it writes nothing.
    fn vouch(
        &self,
        archive: &Archive,
        (head, evidence): (Descent, Evidence),
        known: Option<Lineage>,
        now_ms: u64,
    ) -> Result<(), Failure> {
        // A member has all archived entries once it has one of a later term.
        let is_later =
            archive.head().and_then(|head| archive.end(head)).is_some_and(|end| self.newest.term > end.term);
        let is_member = is_later && known == Some(Lineage::Member(head));
        let cause = match evidence {
            Evidence::Same(_) if is_later => Cause::Gap,
            Evidence::Same(_) | Evidence::Locked => return Ok(()),
            _ if known == Some(Lineage::Restored(head)) => Cause::Restore,
            Evidence::Unknown if is_member => Cause::Gap,
            Evidence::Differs if is_member => Cause::Fork,
            Evidence::Unknown | Evidence::Differs => return Ok(()),
        };
        // The origin of a gap does not help a log that contradicts the head.
        let suffices =
            |(pending, _, is_reached)| is_reached && (pending != Cause::Gap || cause == Cause::Gap);
        if self.source.has_leader() && !self.pending_origin(archive).is_some_and(suffices) {
            let (history, descent) =
                Beginning::after(archive, cause, Some(head)).name(self.source.cluster_id(), now_ms);
            let at = Position { time_ms: now_ms, ..self.newest };
            self.objects.write(Note { history, at, kind: Kind::Origin(cause, descent) }, &[])?;
        }
        Ok(())
    }

    /// The lineage of a leader that has none, for a head with this descent. `None` if nothing is certain yet.
    ///
    /// A cluster that has started empty meets a pending origin before its log gets so far, and remembers it as foreign.
    fn inherit(
        &self,
        archive: &Archive,
        head: Descent,
        is_contradicted: bool,
        known: Option<Lineage>,
    ) -> Option<Lineage> {
        let pending = self.pending_origin(archive).filter(|(_, descent, _)| descent.root == head.root);
        Some(match pending {
            None => return is_contradicted.then_some(Lineage::Foreign(head)),
            Some((_, descent, is_reached)) if !is_reached || known == Some(Lineage::Foreign(descent)) => {
                Lineage::Foreign(descent)
            }
            Some((Cause::Restore, ..)) => Lineage::Restored(head),
            Some((Cause::Fork, ..)) => Lineage::Member(head),
            Some((Cause::Gap, ..)) if !is_contradicted => Lineage::Member(head),
            Some(_) => Lineage::Foreign(head),
        })
    }
}

//! The leader's regular round through the archive: it lists the archive and judges it. Then it reads some objects again, deletes
//! obsolete ones and merges small segments.
//!
//! Each step makes one request, or some concurrent ones, so that new segments never wait long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::merge::Merge;
use super::{Failure, Next};
use crate::archive::{Archive, Point, Retention};
use crate::format::Batch;
use crate::name::{Base, DAMAGED, History, Name, Segment};
use crate::objects::Objects;
use crate::replay::Error;
use crate::target::Listed;

/// Pause between two rounds in milliseconds, and its growth for each thousand objects.
const PAUSE_MS: (u64, u64) = (10_000, 2000);
/// Time for a round after which the last verdict no longer counts, in milliseconds.
const ROUND_MS: u64 = 60_000;
/// Shortest and longest time after which an object is read again, in milliseconds.
const READ_EVERY_MS: (u64, u64) = (60_000, 24 * 60 * 60 * 1000);
/// Between these limits, each byte of an object delays its next reading by this time, in milliseconds.
const BYTE_MS: u64 = 20;
/// For the newest base, each byte of the whole base counts instead, with this number of bytes for a millisecond. Reading it
/// again therefore costs at most 10 kB/s, or one reading a day.
const BASE_BYTES_PER_MS: u64 = 10;
/// Time after which an object that could not be used is read again, in milliseconds.
const RETRY_MS: u64 = 30_000;
/// Number of failed reads in a row after which an object counts as lost.
const ATTEMPTS: u32 = 3;
/// Time for which merged segments stay, so that running listings see them or their replacement, in milliseconds.
const GRACE_MS: u64 = 60_000;
/// Number of objects that a round reads again without a particular reason.
const SAMPLE: usize = 16;
/// Number of objects that one step reads.
const READS: usize = 4;
/// Number of objects that one step deletes.
const DELETIONS: usize = 32;

/// The leader's own record of its writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    pub(super) history: History,
    /// The head when the history began.
    pub(super) after: Option<History>,
    /// Index of the last archived entry.
    pub(super) index: u64,
    /// The leader's term.
    pub(super) term: u64,
    /// The states that must stay.
    pub(super) retention: Retention,
}

/// Result of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The newest state can be restored.
    Sound {
        /// Time up to which this verdict counts, in milliseconds since 1970.
        until_ms: u64,
        /// Whether the newest base has the key that encrypts now.
        has_first_key: bool,
    },
    /// The newest state needs a new base.
    Broken,
    /// The history is gone, or another one has followed it.
    Displaced,
    /// The history has a writer of a later term. Either this leader is deposed, or a copy of its cluster writes them.
    Contested {
        /// Whether the previous round has found the same. A deposed leader does not last that long.
        is_confirmed: bool,
    },
}

/// The last attempt to read an object.
#[derive(Clone, Copy, Debug)]
struct Reading {
    /// Time of the next attempt in milliseconds since 1970.
    due_ms: u64,
    /// Number of failures in a row.
    failures: u32,
    /// Times of the first and the last success in a row, in milliseconds since 1970.
    intact_ms: Option<(u64, u64)>,
}

#[derive(Debug)]
enum Chore {
    /// Reads objects; the flag says whether one has a report of damage.
    Read(Vec<(Name, bool)>),
    Delete(Vec<String>),
    Merge(Vec<Segment>),
}

#[derive(Debug)]
struct Listing {
    archive: Archive,
    /// The last listed name.
    after: String,
    count: u64,
    expected: Expected,
}

/// State of the rounds of one leader.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    pub(super) verdict: Option<Verdict>,
    due_ms: u64,
    listing: Option<Listing>,
    chores: VecDeque<Chore>,
    merge: Option<Merge>,
    /// First segments of the runs that were merged, or are not worth it.
    merged: BTreeSet<Segment>,
    readings: BTreeMap<Name, Reading>,
    /// The bases that the next pruning relies on, and the time since which it does. Only later readings count for them.
    relied_on: (Vec<Base>, u64),
    /// The base of the newest state, and the number of its parts.
    newest: Option<(Base, u64)>,
}

impl Upkeep {
    /// Begins a round with the next step.
    pub(super) fn look_again(&mut self) {
        (self.listing, self.due_ms) = (None, 0);
    }

    /// Withdraws a good verdict until the next round, which begins at once.
    pub(super) fn doubt(&mut self) {
        if self.verdict.take_if(|verdict| matches!(verdict, Verdict::Sound { .. })).is_some() {
            self.look_again();
        }
    }

    /// Does the next piece of work.
    pub(super) fn step(
        &mut self,
        objects: &Objects,
        expected: Expected,
        now_ms: u64,
    ) -> Result<Next, Failure> {
        if self.listing.is_some() || now_ms >= self.due_ms {
            self.list(objects, expected, now_ms)?;
        } else if let Some(mut merge) = self.merge.take() {
            match merge.step(objects) {
                Ok(goes_on) => self.merge = goes_on.then_some(merge),
                Err(error @ Error::Object { .. }) => self.condemn(objects, &error, now_ms)?,
                Err(error) => {
                    // The next round tries again.
                    self.merged.clear();
                    self.chores.retain(|chore| !matches!(chore, Chore::Merge(_)));
                    return Err(error.into());
                }
            }
        } else {
            match self.chores.pop_front() {
                None => return Ok(Next::Later),
                Some(Chore::Read(names)) => self.read(objects, names, now_ms)?,
                Some(Chore::Delete(names)) => objects.delete(names).inspect_err(|_| {
                    // Later deletions rely on earlier ones.
                    self.chores.retain(|chore| !matches!(chore, Chore::Delete(_)));
                })?,
                Some(Chore::Merge(run)) => {
                    self.merged.extend(run.first());
                    self.merge = Some(Merge::new(run));
                }
            }
        }
        Ok(Next::Now)
    }

    /// Lists the next part. After the last one, judges the archive and plans the chores.
    fn list(&mut self, objects: &Objects, expected: Expected, now_ms: u64) -> Result<(), Failure> {
        let fresh = || Listing { archive: Archive::default(), after: String::new(), count: 0, expected };
        let listing = self.listing.get_or_insert_with(fresh);
        let Listed { mut names, has_more } = objects.target().list_part("", &listing.after)?;
        listing.archive.extend(names.iter().map(String::as_str));
        listing.count += names.len() as u64;
        if let Some(last) = names.pop() {
            listing.after = last;
        }
        let Some(Listing { mut archive, count, expected, .. }) = self.listing.take_if(|_| !has_more) else {
            return Ok(());
        };
        self.chores.clear();
        let listed: BTreeSet<Name> = archive.names().collect();
        self.readings.retain(|name, _| listed.contains(name));
        self.merged.retain(|first| listed.contains(&Name::Segment(*first)));
        for (name, _) in self.readings.iter().filter(|(_, reading)| reading.failures >= ATTEMPTS) {
            archive.exclude(*name, format!("{name} cannot be read"));
        }
        for (base, error) in archive.open_bases(objects) {
            if matches!(error, Error::Read { .. })
                && self.count_failure(Name::Complete(base), now_ms) < ATTEMPTS
            {
                return Err(error.into());
            }
            archive.exclude(Name::Complete(base), error.to_string());
        }
        let pause_ms = PAUSE_MS.0 + count / 1000 * PAUSE_MS.1;
        let verdict = self.judge(objects, &archive, expected, now_ms + pause_ms + ROUND_MS)?;
        (self.verdict, self.due_ms) = (Some(verdict), now_ms + pause_ms);
        if matches!(verdict, Verdict::Sound { .. }) {
            self.plan(&archive, expected.history, expected.retention, now_ms);
        }
        Ok(())
    }

    fn judge(
        &self,
        objects: &Objects,
        archive: &Archive,
        expected: Expected,
        until_ms: u64,
    ) -> Result<Verdict, Failure> {
        let Expected { history, after, index, term, .. } = expected;
        let (head, has_base) = (archive.head(), archive.bases(history).next().is_some());
        if archive.origin(history).is_none() || head != if has_base { Some(history) } else { after } {
            return Ok(Verdict::Displaced);
        }
        // Earlier releases leave no note about the writer.
        let terms = archive.segments(history).map(|segment| segment.last.term);
        if has_base && terms.chain(archive.writers(history).map(|(term, _)| term)).any(|other| other > term) {
            return Ok(Verdict::Contested {
                is_confirmed: matches!(self.verdict, Some(Verdict::Contested { .. })),
            });
        }
        let reason = match archive.plan_in(Some(history), Point::Newest) {
            Ok(plan) if plan.end().index >= index => {
                let has_first_key = objects.has_first_key(Name::Complete(plan.base))?;
                return Ok(Verdict::Sound { until_ms, has_first_key });
            }
            Ok(plan) => format!("segments after index {} are missing", plan.end().index),
            Err(reason) => reason.to_string(),
        };
        if has_base && self.verdict != Some(Verdict::Broken) {
            tracing::warn!(reason, "the newest state of the backup cannot be restored; writing a new base");
        }
        Ok(Verdict::Broken)
    }

    /// Plans the chores in the histories of the own cluster and its ancestors.
    fn plan(&mut self, archive: &Archive, own: History, retention: Retention, now_ms: u64) {
        let related: BTreeSet<History> =
            archive.histories().filter(|other| archive.is_related(own, *other)).collect();
        let pruning = archive.obsolete(retention, |history| related.contains(&history));
        if self.relied_on.0 != pruning.relies_on {
            self.relied_on = (pruning.relies_on.clone(), now_ms);
        }
        let parts =
            |base| archive.objects_of(base).filter(|name| matches!(name, Name::Part(..))).count() as u64;
        self.newest = archive.plan_last(own).map(|plan| (plan.base, parts(plan.base)));
        let is_due = |name: &Name| self.readings.get(name).is_none_or(|reading| reading.due_ms <= now_ms);
        let intact_ms = |name: Name| self.readings.get(&name)?.intact_ms;
        let (mut reads, mut deletions) = (BTreeSet::new(), Vec::new());

        let relied_on = pruning.relies_on.iter().flat_map(|base| archive.objects_of(*base));
        reads.extend(
            relied_on.filter(|name| intact_ms(*name).is_none_or(|(_, last_ms)| last_ms < self.relied_on.1)),
        );
        if reads.is_empty() {
            deletions.extend(pruning.groups.iter().map(|group| group.iter().map(Name::to_string).collect()));
        }

        let mut leaving: BTreeSet<Name> = pruning.names().collect();
        let mut surplus: Vec<String> = archive.stale_reports().iter().map(report).collect();
        let mut merges = Vec::new();
        for &history in &related {
            surplus.extend(archive.replaced_notes(history).map(|note| note.to_string()));
            let is_new = |run: &Vec<Segment>| {
                !self.merged.contains(&run[0]) && !leaving.contains(&Name::Segment(run[0]))
            };
            merges.extend(archive.mergeable(history, now_ms).into_iter().filter(is_new));
            for (cover, covered) in
                archive.covers(history).into_iter().filter(|(_, covered)| !covered.is_empty())
            {
                let cover = Name::Segment(cover);
                if intact_ms(cover).is_some_and(|(first_ms, _)| first_ms + GRACE_MS <= now_ms) {
                    surplus.extend(covered.iter().map(Segment::to_string));
                }
                reads.extend(Some(cover).filter(|cover| is_due(cover) && !leaving.contains(cover)));
                leaving.extend(covered.into_iter().map(Name::Segment));
            }
        }
        deletions.push(surplus);

        // The newest base comes first. Objects that were never read follow, the newest ones first.
        let staying =
            archive.names().filter(|name| related.contains(&name.history()) && !leaving.contains(name));
        let mut sample: Vec<Name> = staying.filter(is_due).collect();
        sample.sort_by_cached_key(|name| {
            let due_ms = self.readings.get(name).map(|reading| reading.due_ms);
            (self.newest_parts(*name).is_none(), due_ms, std::cmp::Reverse(name.at().time_ms))
        });
        reads.extend(sample.into_iter().take(SAMPLE));

        let reads: Vec<(Name, bool)> =
            reads.into_iter().map(|name| (name, archive.is_reported(&name))).collect();
        self.chores.extend(reads.chunks(READS).map(|names| Chore::Read(names.to_vec())));
        let deletions = deletions.iter().flat_map(|group: &Vec<String>| group.chunks(DELETIONS));
        self.chores.extend(deletions.map(|names| Chore::Delete(names.to_vec())));
        // A restore is most likely to need the newest segments.
        self.chores.extend(merges.into_iter().rev().map(Chore::Merge));
    }

    /// The number of parts of the newest base, if this object is one of them.
    fn newest_parts(&self, name: Name) -> Option<u64> {
        let (newest, parts) = self.newest?;
        matches!(name, Name::Part(base, _) if base == newest).then_some(parts)
    }

    fn read(&mut self, objects: &Objects, names: Vec<(Name, bool)>, now_ms: u64) -> Result<(), Failure> {
        let read = |(name, _): &(Name, bool)| match name {
            Name::Segment(segment) => {
                objects.segment(segment).map(|batches| batches.iter().map(Batch::bytes).sum())
            }
            _ => objects.read(*name).map(|content| content.len()),
        };
        for ((name, is_reported), result) in objects.map(names, read) {
            match result {
                Ok(bytes) => {
                    if is_reported {
                        objects.delete([report(&name)])?;
                    }
                    let pause_ms = match self.newest_parts(name) {
                        Some(parts) => bytes as u64 * parts / BASE_BYTES_PER_MS,
                        None => bytes as u64 * BYTE_MS,
                    };
                    let due_ms = now_ms + pause_ms.clamp(READ_EVERY_MS.0, READ_EVERY_MS.1);
                    let before = self.readings.get(&name).and_then(|reading| reading.intact_ms);
                    let intact_ms = Some((before.map_or(now_ms, |(first_ms, _)| first_ms), now_ms));
                    self.readings.insert(name, Reading { due_ms, failures: 0, intact_ms });
                }
                Err(_) if is_reported => _ = self.count_failure(name, now_ms),
                Err(error @ Error::Object { .. }) => self.condemn(objects, &error, now_ms)?,
                Err(error) => {
                    self.count_failure(name, now_ms);
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    fn count_failure(&mut self, name: Name, now_ms: u64) -> u32 {
        let failures = self.readings.get(&name).map_or(0, |reading| reading.failures).saturating_add(1);
        self.readings.insert(name, Reading { due_ms: now_ms + RETRY_MS, failures, intact_ms: None });
        failures
    }

    /// Stops using an object with unusable content, and tells all readers if it is damaged.
    fn condemn(&mut self, objects: &Objects, error: &Error, now_ms: u64) -> Result<(), Failure> {
        let Some(name) = error.object() else { return Ok(()) };
        self.readings
            .insert(name, Reading { due_ms: now_ms + RETRY_MS, failures: ATTEMPTS, intact_ms: None });
        // A reader with another key or a later release may be able to use it.
        if matches!(error, Error::Object { cause, .. } if cause.is_damage()) {
            tracing::warn!(%error, "an object of the backup is damaged");
            self.verdict = None;
            self.look_again();
            objects.write(report(&name), &[])?;
        }
        Ok(())
    }
}

/// Name of the report that an object is damaged.
fn report(name: &Name) -> String {
    format!("{DAMAGED}{name}")
}

//! Decides from a whole listing of the archive how the standby goes on.

use stanchion_backup::archive::{Archive, Plan, Point, Unreachable};
use stanchion_backup::name::{History, Position, Segment};

use crate::follower::Error;

/// The state of a standby, as far as the decision needs it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Own {
    pub(crate) history: History,
    /// The root of the history, if the archive records it.
    pub(crate) root: Option<History>,
    pub(crate) at: Position,
    /// `Some` if the store is unusable; `true` if the error came from its own disk, so that every base can help.
    pub(crate) stuck: Option<bool>,
}

/// The next work.
#[derive(Debug)]
pub(crate) enum Course {
    /// Apply these segments. There are none if the state is the newest one.
    Segments(Vec<Segment>),
    /// Replace the state by that of a base.
    Base(Plan),
}

/// Finds the way to the newest state, or as far towards it as the archive allows.
pub(crate) fn decide(archive: &Archive, own: Option<Own>) -> Result<Course, Error> {
    let head = archive.head().ok_or(Unreachable::Empty)?;
    let lost = || Error::from(archive.plan(Point::Newest).err().unwrap_or(Unreachable::Empty));
    let base = || archive.plan_last(head).ok_or_else(lost);
    let Some(own) = own else { return base().map(Course::Base) };
    let end = archive.end(head).ok_or(Unreachable::Empty)?;
    if head != own.history {
        if !descends(archive, head, end, own) {
            return Err(Error::Foreign(head));
        }
        return base().map(Course::Base);
    }
    if own.stuck.is_none() {
        let chain = archive.chain(head, own.at.index);
        if !chain.is_empty() || own.at.index >= end.index {
            return Ok(Course::Segments(chain));
        }
    }
    match base()? {
        plan if plan.base.at.index > own.at.index || own.stuck == Some(true) => Ok(Course::Base(plan)),
        _ if own.stuck.is_some() => Ok(Course::Segments(Vec::new())),
        _ => Err(lost()),
    }
}

/// Whether the history `head`, which ends at `end`, continues the standby's data.
fn descends(archive: &Archive, head: History, end: Position, own: Own) -> bool {
    let is_later = head > own.history || end.time_ms > own.at.time_ms;
    if archive.descent(head).root == own.root.unwrap_or(own.history) {
        return is_later;
    }
    // Format 1 records no ancestors. Gaps and restores keep or raise the revision, and an empty start lowers it.
    let is_unknown = !archive.knows_ancestors(head) || own.root.is_none();
    let first = archive.bases(head).next();
    is_later && is_unknown && first.is_some_and(|first| first.at.revision >= own.at.revision)
}

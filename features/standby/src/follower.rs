//! The state that follows an archive.
//!
//! [`Follower::step`] does a limited piece of work: a new base, or one segment. After a crash between any two changes of
//! the disk, the next start continues from the last committed state.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use stanchion_backup::archive::{Archive, Plan, Point, Unreachable};
use stanchion_backup::format::Keys;
use stanchion_backup::name::{BASES, Base, History, Name, Position, Segment};
use stanchion_backup::replay::{self, Objects, Replay, write_base};
use stanchion_backup::target::{Target, TargetError};
use stanchion_disk::Disk;
use stanchion_replica::apply::{Applier, Effect, Fatal};
use stanchion_snap::DIR_MODE;

use crate::record::{Origin, Places, Promotion, Record};

/// Time between two complete listings of the archive that look for a better base, in milliseconds.
const SEARCH_EVERY_MS: u64 = 60_000;

/// Reason why a step or the start failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The archive cannot be read.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// The archive contains no state that could continue this one.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    /// A segment cannot be read or applied, or a base cannot be written.
    #[error(transparent)]
    Replay(#[from] replay::Error),
    /// An earlier error has made the store unusable. Only another base can help.
    #[error("the standby needs a new base after an error: {0}")]
    Stuck(String),
    /// The data directory cannot be read or written.
    #[error("{place}: {cause}")]
    File {
        /// The path.
        place: String,
        /// The reason.
        cause: io::Error,
    },
    /// The data directory belongs to a member.
    #[error("{0} belongs to a member; choose another --data-dir for the standby")]
    Member(String),
    /// The database has no state yet.
    #[error("the standby has no data yet")]
    Empty,
}

pub(crate) fn file(place: &Path) -> impl FnOnce(io::Error) -> Error {
    let place = place.display().to_string();
    move |cause| Error::File { place, cause }
}

/// Receives the changes of the state.
pub trait Readers {
    /// Takes another state, of which earlier events are unknown.
    ///
    /// # Errors
    /// The state cannot be served.
    fn begin(&mut self, applier: &Applier) -> io::Result<()>;
    /// Takes the state after a request, and the effect of the request.
    fn notify(&mut self, applier: &Applier, effect: Effect);
    /// Takes the state after several requests.
    fn publish(&mut self, applier: &Applier);
}

/// When to call [`Follower::step`] again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// At once.
    Now,
    /// After a pause. The state has all entries of the archive.
    Later,
}

#[derive(Debug)]
struct State {
    replay: Replay,
    history: History,
    /// All segments with the next entries begin behind this index.
    after: u64,
    /// The last position that the database file contains for sure.
    committed: Position,
    /// Set after an error that makes the store unusable. The database file then keeps the last committed state.
    stuck: Option<Stuck>,
}

#[derive(Clone, Debug)]
struct Stuck {
    cause: String,
    /// The error came from this disk. Every base can help then, not only one with later entries.
    is_local: bool,
}

impl Stuck {
    fn new(error: &replay::Error) -> Stuck {
        use replay::Error::{Apply, File, Store};
        let is_local = matches!(error, File(_) | Store(_) | Apply(Fatal::Store { .. }));
        Stuck { cause: error.to_string(), is_local }
    }
}

/// Follower of one archive.
#[derive(Debug)]
pub struct Follower {
    disk: Arc<dyn Disk>,
    places: Places,
    target: Arc<dyn Target>,
    objects: Objects,
    state: Option<State>,
    /// Listed segments that are not applied yet.
    waiting: VecDeque<Segment>,
    next_search_ms: u64,
    complete_ms: u64,
}

impl Follower {
    /// Opens the data directory, and passes its state to `readers` if it has one.
    ///
    /// # Errors
    /// [`Error::File`], [`Error::Member`], [`Error::Replay`].
    pub fn open(
        disk: Arc<dyn Disk>,
        places: Places,
        target: Arc<dyn Target>,
        keys: Keys,
        readers: &mut dyn Readers,
    ) -> Result<Follower, Error> {
        let (path, log) = (places.data_dir.clone(), places.layout.wal.clone());
        let record = Record::read(&*disk, &places).map_err(file(&path))?;
        let mut follower = Follower {
            objects: Objects::new(target.clone(), keys),
            disk,
            places,
            target,
            state: None,
            waiting: VecDeque::new(),
            next_search_ms: 0,
            complete_ms: 0,
        };
        match record {
            Some(Record::Installing(origin)) => {
                follower.install(origin)?;
                follower.resume(origin, None, readers)?;
            }
            Some(Record::Following(origin)) => follower.resume(origin, None, readers)?,
            Some(Record::Promoting(_) | Record::Promoted(_)) => {
                return Err(Error::Member(path.display().to_string()));
            }
            None => {
                let has_log = follower.disk.exists(&log).map_err(file(&log))?;
                let database = &follower.places.layout.db;
                if has_log || follower.disk.exists(database).map_err(file(database))? {
                    return Err(Error::Member(path.display().to_string()));
                }
            }
        }
        Ok(follower)
    }

    /// Opens the database. A new one must have the entries of its base.
    fn resume(
        &mut self,
        origin: Origin,
        base: Option<&Base>,
        readers: &mut dyn Readers,
    ) -> Result<(), Error> {
        let (disk, path) = (self.disk.clone(), &self.places.layout.db);
        let replay = match base {
            Some(base) => Replay::begin(disk, path, base, true)?,
            None => Replay::open(disk, path, origin.time_ms, true)?,
        };
        readers.begin(replay.applier()).map_err(file(&self.places.layout.db))?;
        let committed = replay.at();
        let (history, after) = (origin.history(), origin.after);
        self.state = Some(State { replay, history, after, committed, stuck: None });
        Ok(())
    }

    /// Position of the state, if there is one.
    #[must_use]
    pub fn at(&self) -> Option<Position> {
        self.state.as_ref().map(|state| state.replay.at())
    }

    /// Time at which the state last had all entries of the archive, in milliseconds since 1970.
    #[must_use]
    pub fn current_until_ms(&self) -> u64 {
        self.complete_ms.max(self.at().map_or(0, |at| at.time_ms))
    }

    /// Does the next piece of work.
    ///
    /// # Errors
    /// [`Error`]. The next step tries again.
    pub fn step(&mut self, now_ms: u64, readers: &mut dyn Readers) -> Result<Next, Error> {
        let Some(state) = &self.state else {
            let plan = self.search()?;
            self.begin(plan, readers)?;
            return Ok(Next::Now);
        };
        if state.stuck.is_none() {
            if self.waiting.is_empty() {
                self.list()?;
            }
            if let Some(segment) = self.waiting.front().copied() {
                return self.apply(segment, readers).map(|()| Next::Now);
            }
            self.complete_ms = now_ms;
        }
        if now_ms >= self.next_search_ms && self.has_candidate()? {
            self.next_search_ms = now_ms + SEARCH_EVERY_MS;
            let plan = self.search()?;
            if self.is_better(&plan) {
                self.begin(plan, readers)?;
                return Ok(Next::Now);
            }
        }
        match self.state.as_ref().and_then(|state| state.stuck.clone()) {
            Some(Stuck { cause, .. }) => Err(Error::Stuck(cause)),
            None => Ok(Next::Later),
        }
    }

    /// Finds the objects of the newest state.
    fn search(&self) -> Result<Plan, Error> {
        let names = self.target.list("", "")?;
        Ok(Archive::new(names.iter().map(String::as_str)).plan(Point::Newest)?)
    }

    /// Whether the archive can have a base that is better than the state: in a later history, or after an error.
    fn has_candidate(&self) -> Result<bool, Error> {
        let Some(state) = &self.state else { return Ok(true) };
        // The character after the slash: all names of this history come before.
        let names = self.target.list(BASES, &format!("{BASES}{}0", state.history))?;
        let is_complete = |name: &String| matches!(Name::parse(name), Some(Name::Complete(_)));
        Ok(state.stuck.is_some() || names.iter().any(is_complete))
    }

    fn is_better(&self, plan: &Plan) -> bool {
        let Some(state) = &self.state else { return true };
        let at = state.replay.at();
        if plan.base.history == state.history {
            let stuck = state.stuck.as_ref();
            return stuck.is_some_and(|stuck| stuck.is_local || plan.base.at.index > at.index);
        }
        plan.base.history > state.history && plan.end().time_ms > at.time_ms
    }

    /// Looks for further segments of the history.
    fn list(&mut self) -> Result<(), Error> {
        let Some(state) = &self.state else { return Ok(()) };
        let (history, applied) = (state.history, state.replay.at().index);
        let folder = format!("segments/{history}/");
        let names = self.target.list(&folder, &Segment::after(history, state.after))?;
        let segments = names.iter().filter_map(|name| match Name::parse(name) {
            Some(Name::Segment(segment)) if segment.last.index > applied => Some(segment),
            _ => None,
        });
        self.waiting = segments.collect();
        Ok(())
    }

    /// Applies a segment.
    fn apply(&mut self, segment: Segment, readers: &mut dyn Readers) -> Result<(), Error> {
        let Some(state) = &mut self.state else { return Ok(()) };
        let applied = state.replay.at().index;
        if segment.first > applied + 1 {
            self.waiting.clear();
            return self.bridge(applied, readers);
        }
        if segment.last.index > applied {
            let batches = self.objects.segment(&segment)?;
            let done = state.replay.apply(batches, Point::Newest, |applier, effect| {
                readers.notify(applier, effect);
            });
            readers.publish(state.replay.applier());
            if let Err(error) = done {
                self.waiting.clear();
                state.stuck = Some(Stuck::new(&error));
                return Err(error.into());
            }
            state.after = segment.first.saturating_sub(1);
        }
        self.waiting.pop_front();
        if self.waiting.is_empty() { self.commit() } else { Ok(()) }
    }

    /// Continues behind missing segments: with others that have the same entries, or with a base.
    fn bridge(&mut self, applied: u64, readers: &mut dyn Readers) -> Result<(), Error> {
        let plan = self.search()?;
        let follows = |segment: &&Segment| segment.last.index > applied;
        let is_same = self.state.as_ref().is_some_and(|state| state.history == plan.base.history);
        let next = plan.segments.iter().find(follows);
        if is_same && next.is_some_and(|next| next.first <= applied + 1) {
            self.waiting = plan.segments.iter().filter(follows).copied().collect();
            return Ok(());
        }
        if is_same && plan.base.at.index <= applied {
            let before = self.at().unwrap_or(plan.base.at);
            let next = next.map_or(applied + 1, |next| next.first);
            return Err(Unreachable::Gap { before, next }.into());
        }
        tracing::warn!(
            index = applied,
            "the archive lacks the next entries; the standby begins with a new base"
        );
        self.begin(plan, readers)
    }

    /// Replaces the state by that of a base. The old one is served until the new one is open.
    fn begin(&mut self, plan: Plan, readers: &mut dyn Readers) -> Result<(), Error> {
        let (part, folder) = (self.places.new_database(), self.places.layout.snap.clone());
        self.disk.create_dir_all(&folder, DIR_MODE).map_err(file(&folder))?;
        if self.disk.exists(&part).map_err(file(&part))? {
            self.disk.remove_file(&part).map_err(file(&part))?;
        }
        tracing::info!(revision = plan.base.at.revision, "the standby reads a base");
        let written = write_base(&self.objects, &*self.disk, &part, &plan.base, |progress| {
            tracing::debug!(?progress, "the standby reads a base");
        });
        if let Err(error) = written {
            // Half a base must not fill the disk. The next attempt removes it otherwise.
            let _ = self.disk.remove_file(&part);
            return Err(error.into());
        }
        self.disk.sync_dir(&folder).map_err(file(&folder))?;
        let after =
            plan.segments.first().map_or(plan.base.at.index, |segment| segment.first.saturating_sub(1));
        let origin = Origin::new(plan.base.history, after, plan.base.at.time_ms);
        self.write(Record::Installing(origin))?;
        // Its file is replaced. The readers still have the store.
        self.state = None;
        self.install(origin)?;
        self.waiting = plan.segments.into();
        self.resume(origin, Some(&plan.base), readers)
    }

    /// Gives a complete database its final name.
    fn install(&self, origin: Origin) -> Result<(), Error> {
        let (part, database) = (self.places.new_database(), &self.places.layout.db);
        // Otherwise it has the name already.
        if self.disk.exists(&part).map_err(file(&part))? {
            self.disk.rename(&part, database).map_err(file(database))?;
            self.disk.sync_dir(&self.places.layout.snap).map_err(file(database))?;
        }
        self.write(Record::Following(origin))
    }

    fn write(&self, record: Record) -> Result<(), Error> {
        record.write(&*self.disk, &self.places).map_err(file(&self.places.data_dir))
    }

    /// Writes the state to the disk.
    fn commit(&mut self) -> Result<(), Error> {
        let Some(state) = &mut self.state else { return Ok(()) };
        let at = state.replay.at();
        if state.stuck.is_some() || at == state.committed {
            return Ok(());
        }
        if let Err(error) = state.replay.commit() {
            state.stuck = Some(Stuck::new(&error));
            return Err(error.into());
        }
        state.committed = at;
        let origin = Origin::new(state.history, state.after, at.time_ms);
        self.write(Record::Following(origin))
    }

    /// Ends the standby, so that [`promotion::finish`](crate::promotion::finish) can make it a cluster after the next start.
    ///
    /// # Errors
    /// [`Error::Empty`], [`Error::Replay`], [`Error::File`]. Without an error, the decision is final.
    pub fn promote(mut self, skipped_revisions: i64) -> Result<Promotion, (Box<Follower>, Error)> {
        let promoted = self.commit().and_then(|()| {
            let at = self.state.as_ref().ok_or(Error::Empty)?.committed;
            let promotion = Promotion { revision: at.revision, time_ms: at.time_ms, skipped_revisions };
            self.write(Record::Promoting(promotion)).map(|()| promotion)
        });
        promoted.map_err(|error| (Box::new(self), error))
    }
}

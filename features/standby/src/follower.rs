//! The state that follows an archive.
//!
//! [`Follower::step`] does a limited piece of work: a new base, or some segments. After a crash between any two changes of
//! the disk, the next start continues from the last committed state.
//!
//! The store checks each row against its checksum, like that of a member. A base replaces a damaged database.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use stanchion_backup::archive::{Archive, Plan, Point, QUIET_MS, Unreachable};
use stanchion_backup::name::{BASES, Base, History, Name, Position, Segment};
use stanchion_backup::note::{Descent, Note};
use stanchion_backup::objects::Objects;
use stanchion_backup::replay::{self, Replay, write_base};
use stanchion_backup::target::TargetError;
use stanchion_disk::{Disk, LockKind, OpenOptions};
use stanchion_mvcc::{DamageHandler, StoreSettings};
use stanchion_replica::apply::{Applier, Effect, Fatal};
use stanchion_replica::boot::Layout;
use stanchion_snap::DIR_MODE;

use crate::course::{Course, Own, decide};
use crate::record::{Origin, Places, Promotion, Record};

/// Time between two complete listings of the archive while the standby cannot go on, in milliseconds.
const SEARCH_EVERY_MS: u64 = 5000;
/// Time between two complete listings of an archive that does not grow, in milliseconds.
const SILENT_MS: u64 = 60_000;
/// Number of segments that one step applies.
const SEGMENTS: usize = 512;
/// Number of failed reads after which the standby looks for other objects with the same states.
const ATTEMPTS: u32 = 3;

/// Reason why a step or the start failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The archive cannot be read.
    #[error("{0}; check that --from is the cluster's --backup-to, and that this process may read it")]
    Target(#[from] TargetError),
    /// The archive contains no state that could continue this one.
    #[error("{0}{remedy}", remedy = remedy(.0))]
    Unreachable(#[from] Unreachable),
    /// A segment cannot be read or applied, or a base cannot be written.
    #[error(transparent)]
    Replay(#[from] replay::Error),
    /// The newest history does not continue the standby's data.
    #[error(
        "the archive goes on with history {0}, which does not descend from the standby's data; the standby keeps its data. To \
         follow that history, start it with an empty --data-dir"
    )]
    Foreign(History),
    /// A later history cannot be restored yet.
    #[error("history {history} has later writes up to revision {revision}, but no complete base")]
    Unfinished {
        /// The history.
        history: History,
        /// Its last revision.
        revision: i64,
    },
    /// The reason why the last complete listing did not lead on.
    #[error("{0}")]
    Blocked(String),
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
    /// The data directory belongs to the member that the standby has become.
    #[error("{0} has a standby that is promoted; start the same command again to run its member")]
    Promoted(String),
    /// The directory for the future log has the log of a member.
    #[error("{0} has the log of a member; choose another --wal-dir for the standby")]
    MemberLog(String),
    /// The database is damaged, and no base has replaced it.
    #[error(
        "{0}; the standby needs a base from its archive. Without one, `stanchion util snapshot restore --skip-hash-check \
         --accept-damage` keeps the readable rows of its database"
    )]
    Damaged(String),
    /// The database has no state yet.
    #[error("the standby has no data yet")]
    Empty,
}

fn remedy(cause: &Unreachable) -> &'static str {
    match cause {
        Unreachable::Empty => "; wait for the cluster's first backup, or set --from to its --backup-to",
        _ => "",
    }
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
    /// Relatives of the history, if the archive records its ancestors.
    descent: Option<Descent>,
    /// End of the history in the last listing.
    end: Option<Position>,
    /// Whether the cluster has said there that it stops.
    is_stopped: bool,
    /// Time up to which earlier listings have confirmed the state, in milliseconds since 1970.
    current_ms: u64,
    /// All segments with the next entries begin behind this index.
    after: u64,
    /// The last position that the database file contains for sure.
    committed: Position,
    /// Set after an error that makes the store unusable. The database file then keeps the last committed state.
    stuck: Option<Stuck>,
    /// The first damage that a reader of the store has found.
    damage: Arc<OnceLock<String>>,
    /// The readers do not have this state yet. After a repair, they must not go back to the time of the base.
    is_hidden: bool,
}

#[derive(Clone, Debug)]
struct Stuck {
    cause: String,
    /// The archive itself is sound. Every base can help then, not only one with later entries.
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
    objects: Objects,
    /// The record that this follower has read or written last.
    record: Option<Record>,
    state: Option<State>,
    /// Listed segments that are not applied yet.
    waiting: VecDeque<Segment>,
    /// Time of the last complete listing in milliseconds since 1970. `None` if the next one is due.
    searched_ms: Option<u64>,
    /// Why that listing did not lead on.
    obstacle: Option<String>,
    /// A history in it that has later writes, but no base.
    unfinished: Option<(History, Position)>,
    /// Names of the complete bases of later histories.
    later_bases: Vec<String>,
    /// Objects that could not be used, with the number of failures and the reason.
    failed: BTreeMap<Name, (u32, String)>,
}

impl Follower {
    /// Opens the data directory, and passes its state to `readers` if it has one.
    ///
    /// # Errors
    /// [`Error::File`], [`Error::Member`], [`Error::MemberLog`], [`Error::Promoted`], [`Error::Replay`].
    pub fn open(
        disk: Arc<dyn Disk>,
        places: Places,
        objects: Objects,
        readers: &mut dyn Readers,
    ) -> Result<Follower, Error> {
        let mut follower = Follower {
            objects,
            disk,
            places,
            record: None,
            state: None,
            waiting: VecDeque::new(),
            searched_ms: None,
            obstacle: None,
            unfinished: None,
            later_bases: Vec::new(),
            failed: BTreeMap::new(),
        };
        follower.adopt(follower.read_record()?, readers)?;
        Ok(follower)
    }

    fn read_record(&self) -> Result<Option<Record>, Error> {
        Record::read(&*self.disk, &self.places).map_err(file(&self.places.data_dir))
    }

    /// Takes the state of a data directory with this record.
    fn adopt(&mut self, record: Option<Record>, readers: &mut dyn Readers) -> Result<(), Error> {
        let database = &self.places.layout.db;
        if record.is_none() && self.disk.exists(database).map_err(file(database))? {
            return Err(Error::Member(self.places.data_dir.display().to_string()));
        }
        self.refuse_member(record)?;
        if let Some(Record::Installing(origin)) = record {
            self.install(origin)?;
        }
        if let Some(Record::Installing(origin) | Record::Following(origin)) = record {
            self.reopen(origin, readers)?;
            self.record = Some(Record::Following(origin));
        }
        Ok(())
    }

    /// Fails if the record or a log shows that the directories belong to a member.
    fn refuse_member(&self, record: Option<Record>) -> Result<(), Error> {
        let Layout { data_dir, member, wal, .. } = &self.places.layout;
        let has_log = stanchion_wal::exists(&*self.disk, wal).map_err(io::Error::other).map_err(file(wal))?;
        match record {
            Some(Record::Promoting(_) | Record::Promoted(_)) => {
                Err(Error::Promoted(data_dir.display().to_string()))
            }
            _ if has_log && wal.starts_with(member) => Err(Error::Member(data_dir.display().to_string())),
            _ if has_log => Err(Error::MemberLog(wal.display().to_string())),
            _ => Ok(()),
        }
    }

    /// Whether the path of the database leads to a file that no store has open.
    fn finds_closed_database(&self) -> bool {
        let file = self.disk.open(&self.places.layout.db, OpenOptions::read());
        file.is_ok_and(|file| matches!(file.try_lock(LockKind::FlockShared), Ok(true)))
    }

    /// Starts again from a volume that was mounted over the data directory.
    fn notice_volume(&mut self, readers: &mut dyn Readers) -> Result<(), Error> {
        if !self.finds_closed_database() {
            return Ok(());
        }
        let record = self.read_record()?;
        if record == self.record && record.is_some() {
            return Ok(());
        }
        (self.state, self.record, self.searched_ms, self.obstacle) = (None, None, None, None);
        self.waiting.clear();
        self.adopt(record, readers)
    }

    /// Opens the database of an earlier run. If it is missing or damaged, the standby has no state until it has read a base.
    fn reopen(&mut self, origin: Origin, readers: &mut dyn Readers) -> Result<(), Error> {
        let database = self.places.layout.db.clone();
        let resumed = match self.disk.exists(&database).map_err(file(&database))? {
            true => self.resume(origin, None, Some(readers)),
            false => Err(Error::Damaged(format!("{} has been deleted", database.display()))),
        };
        let damage = match resumed {
            Err(Error::Replay(replay::Error::Store(error))) if error.is_damage() => error.to_string(),
            Err(Error::Damaged(damage)) => damage,
            resumed => return resumed,
        };
        tracing::error!(damage, repair = "reads a base", "found damage");
        Ok(())
    }

    /// Opens the database. A new one must have the entries of its base.
    fn resume(
        &mut self,
        origin: Origin,
        base: Option<&Base>,
        readers: Option<&mut dyn Readers>,
    ) -> Result<(), Error> {
        let (disk, path) = (self.disk.clone(), &self.places.layout.db);
        let damage = Arc::new(OnceLock::new());
        let found = Arc::clone(&damage);
        let settings = StoreSettings::default()
            .with_checksums(DamageHandler::new(move |error| _ = found.set(error.to_string())));
        let replay = Replay::open_with(disk, path, origin.time_ms, &settings)?;
        let replay = match base {
            Some(base) => replay.of_base(base)?,
            // The store opens an empty file as a new database.
            None if replay.at().index < origin.after.max(1) => {
                return Err(Error::Damaged(format!("{} is empty, or an older copy", path.display())));
            }
            None => replay,
        };
        if !replay.applier().store().is_verified() {
            if base.is_none() {
                tracing::warn!(
                    path = %path.display(),
                    remedy = "to read a base instead, start the standby with another --data-dir",
                    "the checksums of the database are void, because another program has written to it"
                );
            }
            // The source had no checksums, and the standby has no peers for a comparison.
            replay.applier().store().mark_verified().map_err(replay::Error::from)?;
        }
        let is_hidden = readers.is_none();
        if let Some(readers) = readers {
            readers.begin(replay.applier()).map_err(file(&self.places.layout.db))?;
        }
        let committed = replay.at();
        let (history, after, descent) = (origin.history(), origin.after, origin.relatives.map(Descent::from));
        self.state = Some(State {
            replay,
            history,
            descent,
            end: None,
            is_stopped: false,
            current_ms: 0,
            after,
            committed,
            stuck: None,
            damage,
            is_hidden,
        });
        Ok(())
    }

    /// Position of the state, if there is one.
    #[must_use]
    pub fn at(&self) -> Option<Position> {
        self.state.as_ref().map(|state| state.replay.at())
    }

    /// Time up to which the state has all writes of the cluster, in milliseconds since 1970. Only the cluster's own writes and
    /// heartbeats advance it.
    #[must_use]
    pub fn current_until_ms(&self) -> u64 {
        let Some(state) = &self.state else { return 0 };
        let at = state.replay.at();
        state
            .end
            .filter(|end| end.index <= at.index)
            .map_or(0, |end| end.time_ms)
            .max(state.current_ms)
            .max(at.time_ms)
    }

    /// Whether the readers have a damaged database.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.state.as_ref().map_or(self.record.is_some(), |it| it.is_hidden || it.damage.get().is_some())
    }

    /// Reads the whole database and checks it. The next step replaces it if it is damaged.
    pub fn scrub(&mut self) {
        if let Some(state) = &self.state {
            // The store reports damage itself.
            let _ = state.replay.applier().store().read().verify(&mut || true);
        }
        self.notice_damage();
    }

    /// Stops using a store after a reader has found damage in it, or after the deletion or replacement of its file.
    fn notice_damage(&mut self) {
        let database = &self.places.layout.db;
        let is_lost = matches!(self.disk.exists(database), Ok(false)) || self.finds_closed_database();
        let Some(state) = &mut self.state else { return };
        if is_lost {
            state.damage.get_or_init(|| format!("{} has been deleted or replaced", database.display()));
        }
        if let Some(cause) = state.damage.get()
            && state.stuck.as_ref().is_none_or(|stuck| stuck.cause != *cause)
        {
            tracing::error!(damage = cause, repair = "reads a base", "found damage");
            state.stuck = Some(Stuck { cause: cause.clone(), is_local: true });
            self.waiting.clear();
            self.searched_ms = None;
        }
    }

    /// Does the next piece of work.
    ///
    /// # Errors
    /// [`Error`]. A later step tries again.
    pub fn step(&mut self, now_ms: u64, readers: &mut dyn Readers) -> Result<Next, Error> {
        self.notice_volume(readers)?;
        self.notice_damage();
        if self.waiting.is_empty() {
            self.list()?;
        }
        let next = if self.waiting.is_empty() { self.search(now_ms, readers) } else { self.apply(readers) };
        if let Err(Error::Replay(error)) = &next
            && let Some(name) = error.object()
        {
            let (failures, reason) = self.failed.entry(name).or_default();
            // An object that cannot be read may have been merged, or the target may fail for a moment.
            *failures += if matches!(error, replay::Error::Read { .. }) { 1 } else { ATTEMPTS };
            *reason = error.to_string();
            self.waiting.clear();
            self.searched_ms = None;
        }
        next
    }

    /// Checks the database, and applies everything that the archive has now.
    ///
    /// # Errors
    /// The state lacks writes of the archive, or the archive cannot be read.
    pub fn catch_up(&mut self, now_ms: u64, readers: &mut dyn Readers) -> Result<(), Error> {
        self.notice_volume(readers)?;
        self.scrub();
        self.searched_ms = None;
        // A cluster that still runs adds segments all the time, so the first complete listing sets the goal.
        while self.searched_ms.is_none() || !self.waiting.is_empty() {
            let next = if self.waiting.is_empty() {
                self.search(now_ms, readers)
            } else {
                self.step(now_ms, readers)
            };
            next?;
        }
        while self.step(now_ms, readers)? == Next::Now && self.is_behind() {}
        self.unfinished
            .map_or(Ok(()), |(history, end)| Err(Error::Unfinished { history, revision: end.revision }))
    }

    /// Whether the last listing has mentioned entries that the state lacks.
    fn is_behind(&self) -> bool {
        let lacks = |state: &State| {
            state.stuck.is_some() || state.end.is_some_and(|end| end.index > state.replay.at().index)
        };
        self.state.as_ref().is_none_or(lacks)
    }

    /// Looks at the end of the own history, and for later histories.
    fn list(&mut self) -> Result<(), Error> {
        let current_ms = self.current_until_ms();
        let Some(state) = self.state.as_mut().filter(|state| state.stuck.is_none()) else { return Ok(()) };
        let (target, history) = (self.objects.target(), state.history);
        // A heartbeat follows the segments before it, so the later listing has them.
        let mut names = target.list(&Note::folder(history), "")?;
        names.extend(target.list(&Segment::folder(history), &Segment::after(history, state.after))?);
        let mut tail = Archive::new(names.iter().map(String::as_str));
        exclude(&self.failed, &mut tail);
        (state.current_ms, state.end, state.is_stopped) =
            (current_ms, tail.end(history), tail.is_stopped(history));
        state.descent = descent(&tail, history).or(state.descent);
        if tail.is_fenced(history, state.replay.at()) {
            let cause = "a copy of the cluster has continued the archive with other entries".to_owned();
            (state.stuck, self.searched_ms) = (Some(Stuck { cause, is_local: true }), None);
            return Ok(());
        }
        self.waiting = tail.chain(history, state.replay.at().index).into();
        // The character after the slash: all names of this history come before.
        let mut later = target.list(BASES, &format!("{BASES}{history}0"))?;
        later.retain(|name| matches!(Name::parse(name), Some(Name::Complete(_))));
        if later != self.later_bases {
            (self.later_bases, self.searched_ms) = (later, None);
        }
        Ok(())
    }

    /// Lists the whole archive if the end of the own history does not lead on, and takes the course that it shows.
    fn search(&mut self, now_ms: u64, readers: &mut dyn Readers) -> Result<Next, Error> {
        let has_waited =
            |pause_ms| self.searched_ms.is_none_or(|last_ms| now_ms.abs_diff(last_ms) >= pause_ms);
        let is_due = match (&self.obstacle, self.is_behind()) {
            (Some(_), _) if self.state.is_some() => has_waited(SEARCH_EVERY_MS),
            (_, true) => true,
            (_, false) => {
                self.searched_ms.is_none()
                    || self.current_until_ms() + SILENT_MS < now_ms && has_waited(SILENT_MS)
            }
        };
        if !is_due {
            return self.obstacle.clone().map_or(Ok(Next::Later), |cause| Err(Error::Blocked(cause)));
        }
        let mut archive = Archive::read(&self.objects)?;
        exclude(&self.failed, &mut archive);
        let own = self.own()?;
        let stuck = self.state.as_ref().and_then(|state| state.stuck.as_ref());
        let course = match (decide(&archive, own), stuck) {
            (Ok(Course::Segments(_)), Some(stuck)) => Err(Error::Stuck(stuck.cause.clone())),
            (Ok(Course::Base(plan)), _) => self.check_repair(&plan).map(|()| Course::Base(plan)),
            (course, _) => course,
        };
        (self.searched_ms, self.unfinished) = (Some(now_ms), archive.unfinished());
        self.obstacle = course.as_ref().err().map(ToString::to_string);
        // Without another way, the failed objects get another chance.
        match course.inspect_err(|_| self.failed.clear())? {
            Course::Segments(segments) if segments.is_empty() => return Ok(Next::Later),
            Course::Segments(segments) => self.waiting = segments.into(),
            Course::Base(plan) => {
                if own.is_some() {
                    tracing::warn!(history = %plan.base.history, "the standby continues with a new base");
                }
                let history = plan.base.history;
                self.begin(plan, descent(&archive, history), readers)
                    .inspect_err(|_| self.searched_ms = None)?;
            }
        }
        if let Some(state) = &mut self.state {
            (state.end, state.is_stopped) = (archive.end(state.history), archive.is_stopped(state.history));
        }
        Ok(Next::Now)
    }

    /// Describes the data of the standby. The record stands for a database that does not open.
    fn own(&self) -> Result<Option<Own>, Error> {
        let database = &self.places.layout.db;
        Ok(match (&self.state, self.record) {
            (Some(state), _) => Some(Own {
                history: state.history,
                root: state.descent.map(|descent| descent.root),
                at: state.replay.at(),
                stuck: state.stuck.as_ref().map(|stuck| stuck.is_local),
            }),
            (None, Some(Record::Following(origin)))
                if self.disk.exists(database).map_err(file(database))? =>
            {
                Some(Own {
                    history: origin.history(),
                    root: origin.relatives.map(|it| Descent::from(it).root),
                    // The revision is unknown, so only recorded ancestors prove a descent.
                    at: Position {
                        index: origin.after,
                        term: 0,
                        revision: i64::MAX,
                        time_ms: origin.time_ms,
                    },
                    stuck: Some(true),
                })
            }
            (None, _) => None,
        })
    }

    /// Fails if a damaged database has later writes than its replacement would get.
    fn check_repair(&self, plan: &Plan) -> Result<(), Error> {
        let Some(Record::Following(origin)) = self.record else { return Ok(()) };
        let (end, database) = (plan.end(), &self.places.layout.db);
        let is_ahead = match &self.state {
            Some(state) => state.damage.get().is_some() && end.index < state.replay.at().index,
            // The database does not open, and the record describes its last segment.
            None => end.index <= origin.after && end.time_ms < origin.time_ms,
        };
        if is_ahead
            && plan.base.history == origin.history()
            && self.disk.exists(database).map_err(file(database))?
        {
            return Err(Error::Damaged(format!(
                "the archive lacks writes after revision {}, which the damaged {} has. To give them up, start the standby with another \
                 --data-dir",
                end.revision,
                database.display()
            )));
        }
        Ok(())
    }

    /// Applies the next waiting segments.
    fn apply(&mut self, readers: &mut dyn Readers) -> Result<Next, Error> {
        let Some(state) = &mut self.state else { return Ok(Next::Now) };
        let next: Vec<Segment> = self.waiting.iter().take(SEGMENTS).copied().collect();
        let applied = self.objects.segments(next, |segment, batches| {
            let done = state.replay.apply(batches?, Point::Newest, |applier, effect| {
                if !state.is_hidden {
                    readers.notify(applier, effect);
                }
            });
            if !state.is_hidden {
                readers.publish(state.replay.applier());
            }
            done.inspect_err(|error| state.stuck = Some(Stuck::new(error)))?;
            state.after = segment.first.saturating_sub(1);
            self.waiting.pop_front();
            Ok::<_, replay::Error>(ControlFlow::Continue(()))
        });
        if state.stuck.is_some() {
            self.waiting.clear();
        } else if state.is_hidden && self.waiting.is_empty() {
            readers.begin(state.replay.applier()).map_err(file(&self.places.layout.db))?;
            state.is_hidden = false;
        }
        self.commit()?;
        applied?;
        // The next look at the whole archive shows whether the obstacle is still there.
        if self.obstacle.is_some() {
            self.searched_ms = None;
        }
        Ok(Next::Now)
    }

    /// Replaces the state by that of a base. The old one is served until the new one is open.
    fn begin(
        &mut self,
        plan: Plan,
        descent: Option<Descent>,
        readers: &mut dyn Readers,
    ) -> Result<(), Error> {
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
        let origin = Origin::new(plan.base.history, descent, after, plan.base.at.time_ms);
        let is_repair = self.is_damaged();
        self.write(Record::Installing(origin))?;
        let database = &self.places.layout.db;
        if is_repair
            && self.state.as_ref().is_none_or(|it| !it.is_hidden)
            && self.disk.exists(database).map_err(file(database))?
        {
            // The archive may turn out to lack states that only this file has.
            let kept = database.with_extension("broken");
            self.disk.rename(database, &kept).map_err(file(&kept))?;
            tracing::warn!(kept = %kept.display(), "delete the damaged database when the standby has caught up");
        }
        // Its file is replaced. The readers still have the store.
        self.state = None;
        self.install(origin)?;
        self.resume(origin, Some(&plan.base), (!is_repair || plan.segments.is_empty()).then_some(readers))?;
        self.waiting = plan.segments.into();
        Ok(())
    }

    /// Gives a complete database its final name.
    fn install(&mut self, origin: Origin) -> Result<(), Error> {
        let (part, database) = (self.places.new_database(), &self.places.layout.db);
        // Otherwise it has the name already.
        if self.disk.exists(&part).map_err(file(&part))? {
            self.disk.rename(&part, database).map_err(file(database))?;
            self.disk.sync_dir(&self.places.layout.snap).map_err(file(database))?;
        }
        self.write(Record::Following(origin))
    }

    fn write(&mut self, record: Record) -> Result<(), Error> {
        // A volume may have been mounted during this step. This write replaces a record that cannot be read.
        self.refuse_member(self.read_record().ok().flatten())?;
        record.write(&*self.disk, &self.places).map_err(file(&self.places.data_dir))?;
        self.record = Some(record);
        Ok(())
    }

    /// Writes the state to the disk.
    fn commit(&mut self) -> Result<(), Error> {
        let Some(state) = &mut self.state else { return Ok(()) };
        let at = state.replay.at();
        if state.stuck.is_some() || state.damage.get().is_some() || at == state.committed {
            return Ok(());
        }
        if let Err(error) = state.replay.commit() {
            state.stuck = Some(Stuck::new(&error));
            return Err(error.into());
        }
        state.committed = at;
        let origin = Origin::new(state.history, state.descent, state.after, at.time_ms);
        self.write(Record::Following(origin))
    }

    /// Ends the standby, so that [`promotion::finish`](crate::promotion::finish) can make it a cluster after the next start.
    ///
    /// # Errors
    /// [`Error::Empty`], [`Error::Damaged`], [`Error::Replay`], [`Error::File`]. Without an error, the decision is final.
    pub fn promote(
        mut self,
        skipped_revisions: i64,
        now_ms: u64,
    ) -> Result<Promotion, (Box<Follower>, Error)> {
        self.notice_damage();
        let promoted = self.commit().and_then(|()| {
            let state = self.state.as_ref().ok_or(Error::Empty)?;
            // The new member would compute new checksums, and serve the damage.
            state.damage.get().map_or(Ok(()), |damage| Err(Error::Damaged(damage.clone())))?;
            if state.is_hidden {
                return Err(Error::Damaged(format!(
                    "the repair has reached only revision {}, and db.broken may have later writes. Restore that file, or restart the standby \
                     to give them up",
                    state.committed.revision
                )));
            }
            let last_ms = self
                .unfinished
                .map(|(_, end)| end)
                .or(state.end.filter(|_| !state.is_stopped))
                .map(|end| end.time_ms);
            let promotion = Promotion {
                revision: state.committed.revision,
                time_ms: state.committed.time_ms,
                skipped_revisions,
                relatives: Some(state.descent.unwrap_or(Descent::of_first(state.history)).into()),
                alive_ms: last_ms.filter(|last_ms| now_ms < last_ms + QUIET_MS),
            };
            self.write(Record::Promoting(promotion)).map(|()| promotion)
        });
        promoted.map_err(|error| (Box::new(self), error))
    }
}

/// Relatives of a history, if the archive records its ancestors.
fn descent(archive: &Archive, history: History) -> Option<Descent> {
    archive.knows_ancestors(history).then(|| archive.descent(history))
}

/// Excludes the objects that have failed often enough.
fn exclude(failed: &BTreeMap<Name, (u32, String)>, archive: &mut Archive) {
    for (name, (_, reason)) in failed.iter().filter(|(_, (failures, _))| *failures >= ATTEMPTS) {
        archive.exclude(*name, reason.clone());
    }
}

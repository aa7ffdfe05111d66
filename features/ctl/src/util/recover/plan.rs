//! Chooses the way that loses least. The first source of a database that fits the log wins:
//!
//! | source | loss |
//! |---|---|
//! | the own file, or one that a leader has sent | none |
//! | a sound log from its first entry, the own file with values of `--values-from`, the archive | none |
//! | the result of an interrupted run | the values that it has named |
//! | a short log from its first entry, unless the own file has later entries | the end of that log |
//! | the own file with its damaged values | these values |
//! | its readable rows, or a file that the log does not continue, in a new cluster | history, and the writes that only the log has |
//!
//! The plan never uses the database of another log. A log loses its records from the first damage on, unless the database has the damaged ones.

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};

use stanchion_mvcc::Applied;
use stanchion_replica::boot::{Layout, NewCluster, identity_of_log};
use stanchion_replica::membership::Cluster;
use stanchion_replica::repair::{Journal, Remedy, peers_can_repair, read_log_end};
use stanchion_snap::DIR_MODE;
use stanchion_wal::{DurableEnd, Salvaged, SnapshotId};

use super::archive::write_newest;
use super::database::{Checked, Database, add_checksums, applied_index, damaged_keys};
use super::log::{Fault, Log};
use super::mend::mend;
use super::step::{Step, waiting_database};
use super::{Context, Part, Recover};
use crate::failure::{Failure, error};
use crate::output::go_text;
use crate::util::file::open_for_reading;
use crate::util::restore::{copy_database, write_readable};

/// Number of damaged keys that a plan names.
const KEYS_SHOWN: usize = 100;

const ONLY_WITHOUT_QUORUM: &str = "if the other members have a quorum, they have the right data: run this command with --set-aside \
                                   all instead";
const ASK_OTHER_COPIES: &str = "another member may have the right values: first add --values-from with its snapshot or its database. \
                                If one of three voters or more is sound, start all instead, and it repairs this one";
const ASK_LATER_COPIES: &str = "the lost entries may have added members. If the other members have a quorum, run this command \
                                with --set-aside all instead. If the archive or a snapshot has later writes, add --from, or restore it";
const NO_OTHER_MEMBER: &str =
    "its cluster has no other member, so all keys are given up. To keep them, omit --set-aside";
const AFTER_RESTORE: &str =
    "if a restore has written that database, repeat the restore instead, with the member's --wal-dir";
const FOREIGN: &str = "the database belongs to another log. If a restore has written it, repeat the restore with the member's \
                       --wal-dir. If the other members have a quorum, add --set-aside database. Otherwise add --from with the \
                       archive, or restore a snapshot";
const START: &str = "start the member";
const AFTER_LOST_ENTRIES: &str = "run this command on each member that ends or waits for a new id. Start the member with the highest \
                                  last entry first, and then the others";
const AFTER_NEW_DATABASE: &str =
    "start all members. With three voters or more, this one repairs those with a damaged database";
const AFTER_DAMAGED_VALUES: &str = "run this command with --set-aside database on each other damaged member, because it would \
                                    refuse these values. Then start all members";
const AFTER_FOUNDING: &str = "start the member, with a new --backup-to if it has one. On each other member, run this command with \
                              --set-aside all, and add it with `stanchion ctl member add`, unless --auto-join does it";
const AFTER_LEAVING: &str = "run `stanchion ctl member replace` at another member, and start this one as that command says. With \
                             --auto-join, only start it";

/// The findings, the steps and their consequences.
#[derive(Debug, Default)]
pub(super) struct Plan {
    findings: Vec<String>,
    pub(super) steps: Vec<Step>,
    losses: Vec<String>,
    /// A check for the operator before `--yes`.
    caution: Option<&'static str>,
    next: &'static str,
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.findings.iter().try_for_each(|finding| writeln!(f, "found  {finding}"))?;
        if self.steps.is_empty() {
            return writeln!(f, "The files need no recovery.");
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "step   {step}"))?;
        if self.losses.is_empty() {
            writeln!(f, "lost   nothing")?;
        }
        self.losses.iter().try_for_each(|loss| writeln!(f, "lost   {loss}"))?;
        self.caution.iter().try_for_each(|caution| writeln!(f, "check  {caution}"))?;
        writeln!(f, "next   {}", self.next)
    }
}

impl Plan {
    /// Examines the files, and writes a new database to `draft` if the member needs one.
    pub(super) fn make(context: &Context, request: &Recover, draft: &Layout) -> Result<Plan, Failure> {
        let (disk, layout) = (&context.disk, request.layout());
        disk.create_dir_all(&draft.snap, DIR_MODE).map_err(|cause| error(go_text(&cause)))?;
        let log = Log::read(disk, &layout).map_err(error)?;
        let mut planner = Planner { context, request, layout, draft, log, plan: Plan::default() };
        planner.choose()?;
        Ok(planner.plan)
    }
}

/// The steps that let the log continue a database.
#[derive(Default)]
struct LogWay {
    /// They precede the change of the database.
    before: Vec<Step>,
    after: Vec<Step>,
    /// The last entry of the member afterwards, if later ones may be lost.
    ends_at: Option<u64>,
}

struct Planner<'a> {
    context: &'a Context,
    request: &'a Recover,
    layout: Layout,
    draft: &'a Layout,
    log: Log,
    plan: Plan,
}

impl Planner<'_> {
    fn choose(&mut self) -> Result<(), Failure> {
        let db = self.layout.db.clone();
        if self.request.from.is_some() && self.log.identity.is_none() {
            return Err(error(
                "only a log shows that the archive belongs to this member, and there is none. Check --data-dir and --wal-dir. To \
                 continue from the archive, run `stanchion util restore`; to continue from the database, omit --from",
            ));
        }
        if matches!(self.log.fault, Some(Fault::Missing)) {
            if !self.exists(&db) {
                return self.return_to_former_files();
            }
            let inner = Layout::new(&self.layout.data_dir, None).wal;
            if stanchion_wal::exists(&*self.context.disk, &inner).map_err(error)? {
                return Err(error(format_args!("the log is in {}: omit --wal-dir", inner.display())));
            }
            if !self.exists(&self.layout.wal) {
                return Err(error(format_args!(
                    "{} does not exist: pass the member's --wal-dir, or create this directory if its log is lost",
                    self.layout.wal.display()
                )));
            }
        }
        let checked = Database::check(&self.context.disk, &db)?;
        self.describe(&checked);
        match (self.request.set_aside, checked) {
            (Some(Part::All), checked) => {
                self.give_up(Step::SetMemberAside, AFTER_LEAVING);
                if self.own_members(&checked).members().count() == 1 {
                    self.plan.caution = Some(NO_OTHER_MEMBER);
                }
            }
            (Some(Part::Database), checked) => self.give_up_database(&checked)?,
            (None, checked) => self.keep_most(checked)?,
        }
        Ok(())
    }

    fn describe(&mut self, checked: &Checked) {
        let log = match &self.log.fault {
            None => format!("the log is sound up to its last entry, {}", self.log.last_index()),
            Some(Fault::Missing) => format!("the log {} is missing", self.layout.wal.display()),
            Some(Fault::Short(cause) | Fault::Damaged { cause, .. }) => cause.to_string(),
        };
        let database = match checked {
            Checked::Sound(it) if it.is_verified => {
                format!("is sound, and has the entries up to {}", it.applied().index)
            }
            Checked::Sound(it) => {
                format!("has no checksums, and has the entries up to {}", it.applied().index)
            }
            Checked::Missing => "is missing".to_owned(),
            Checked::Damaged(cause) => format!("is unusable: {cause}"),
        };
        self.plan.findings.extend([log, format!("{} {database}", self.layout.db.display())]);
    }

    /// Tries the sources of a database in the order of their losses.
    fn keep_most(&mut self, checked: Checked) -> Result<(), Failure> {
        let (disk, db) = (&self.context.disk, self.layout.db.clone());
        let (own, is_damaged) = match checked {
            Checked::Sound(own) => (Some(*own), false),
            other => (None, matches!(other, Checked::Damaged(_))),
        };
        if let Some(own) = &own
            && let Some(way) = self.log_way(own)?
        {
            // The archive may have the entries that the log has lost.
            if !way.ends_at.map_or(Ok(false), |last| self.try_archive(last + 1))? {
                self.adopt(own, None, way);
            }
            return Ok(());
        }
        // A source with right values must not end before the own file.
        let is_foreign = own.as_ref().is_some_and(|own| self.log.is_foreign(own));
        let reached = if is_foreign { 0 } else { applied_index(disk, &db) };
        if self.try_received(reached)?
            || self.log.fault.is_none() && self.try_replay(reached)?
            || is_damaged && self.try_other_values()?
            || self.try_archive(reached)?
            || own.is_none() && !is_damaged && self.try_waiting()?
            || self.try_short_log(reached, is_damaged)?
        {
            if is_foreign {
                self.plan
                    .losses
                    .push("the data of the present database, which belongs to another log".to_owned());
                self.plan.caution = Some(AFTER_RESTORE);
            }
            return Ok(());
        }
        if is_foreign {
            return Err(error(FOREIGN));
        }
        if own.is_none() && !is_damaged {
            return Err(error(
                "the database is missing, and the log does not have all writes. Add --from with the archive, or restore a snapshot. If \
                 the other members have a quorum, they repair this one",
            ));
        }
        let keys = if is_damaged { self.damaged_values()? } else { String::new() };
        if is_damaged && self.salvage(&db)? {
            let readable = self.drafted()?;
            self.plan.losses.push(keys);
            if self.try_draft(&readable, ("with its damaged values", Remedy::Rewritten), 0)? {
                self.plan.caution = self.plan.caution.and(Some(ASK_OTHER_COPIES));
                if self.plan.next == AFTER_NEW_DATABASE {
                    self.plan.next = AFTER_DAMAGED_VALUES;
                }
                return Ok(());
            }
        } else if !is_damaged {
            self.copy_to_draft(&db)?;
        }
        self.plan.steps.push(Step::SetMemberAside);
        self.found(&self.layout.clone())
    }

    /// Tries the database that a leader has sent before the last stop.
    fn try_received(&mut self, reached: u64) -> Result<bool, Failure> {
        self.try_file(&self.layout.snap.join(format!("{:016x}.snap.db", self.log.newest_snapshot())), reached)
    }

    /// Tries the database that an interrupted run was about to install.
    fn try_waiting(&mut self) -> Result<bool, Failure> {
        let is_taken = self.try_file(&waiting_database(&self.layout), 0)?;
        if is_taken {
            self.plan.losses.push("the damaged values that the interrupted run has named, if any".to_owned());
        }
        Ok(is_taken)
    }

    fn try_file(&mut self, path: &Path, reached: u64) -> Result<bool, Failure> {
        let Some(database) = Database::if_sound(&self.context.disk, path)? else { return Ok(false) };
        self.copy_to_draft(path)?;
        self.try_draft(&database, (&format!("from {}", path.display()), Remedy::Rewritten), reached)
    }

    /// Tries an empty database, to which the next start applies the log.
    fn try_replay(&mut self, reached: u64) -> Result<bool, Failure> {
        let empty = Database::default();
        let is_whole = self.log.has_entries_after(Applied::default()) && self.log.last_index() >= reached;
        let Some(way) = self.log_way(&empty)?.filter(|_| is_whole) else { return Ok(false) };
        self.plan
            .findings
            .push("the log has its first entry, and the next start applies all entries again".to_owned());
        self.adopt(&empty, Some((Step::SetDatabaseAside, Remedy::Replayed)), way);
        Ok(true)
    }

    /// Tries the replay of a log that lacks its last writes. A damaged log may lack nearly all, and with them its members.
    fn try_short_log(&mut self, mut reached: u64, is_damaged: bool) -> Result<bool, Failure> {
        if !matches!(self.log.fault, Some(Fault::Short(_))) || !self.log.has_entries_after(Applied::default())
        {
            return Ok(false);
        }
        if is_damaged && reached == 0 {
            // A file without its last pages shows its last entry only after a salvage.
            self.clear_draft()?;
            let readable = write_readable(self.context, &self.layout.db, &self.draft.db);
            reached = readable.map_or(0, |_| applied_index(&self.context.disk, &self.draft.db));
        }
        let is_taken = self.try_replay(reached)?;
        if is_taken {
            self.plan.caution = Some(ASK_LATER_COPIES);
        }
        Ok(is_taken)
    }

    fn try_other_values(&mut self) -> Result<bool, Failure> {
        let Some(path) = &self.request.values_from else { return Ok(false) };
        let other = open_for_reading(self.context, path)?;
        self.copy_to_draft(&self.layout.db)?;
        let cause = match mend(&self.context.disk, &self.draft.db, &other) {
            Ok(revisions) => match Database::check(&self.context.disk, &self.draft.db)? {
                Checked::Sound(mended) => {
                    let source = format!("with the revisions {revisions:?} of {}", path.display());
                    return self.try_draft(&mended, (&source, Remedy::Rewritten), 0);
                }
                _ => "other damage remains".to_owned(),
            },
            Err(cause) => cause.to_string(),
        };
        self.plan.findings.push(format!("{} does not help with single values: {cause}", path.display()));
        Ok(false)
    }

    fn try_archive(&mut self, reached: u64) -> Result<bool, Failure> {
        let Some(place) = self.request.archive() else { return Ok(false) };
        self.clear_draft()?;
        let at = write_newest(self.context, &place, (&self.layout, &self.log), &self.draft.db)?;
        self.plan.findings.push(format!("the archive has the entries up to {}", at.index));
        // Only a database with checksums repairs other members.
        add_checksums(&self.context.disk, &self.draft.db).map_err(error)?;
        self.try_draft(&self.drafted()?, ("from the archive", Remedy::Restored), reached)
    }

    /// Adopts the draft if it fits the log, and if both together have the entry `reached`.
    fn try_draft(
        &mut self,
        database: &Database,
        (source, remedy): (&str, Remedy),
        reached: u64,
    ) -> Result<bool, Failure> {
        let reaches = self.log.last_index().max(database.applied().index) >= reached;
        let Some(way) = self.log_way(database)?.filter(|_| reaches) else { return Ok(false) };
        self.adopt(database, Some((Step::InstallDatabase(source.to_owned()), remedy)), way);
        Ok(true)
    }

    /// Returns `None` if the log cannot continue this database.
    fn log_way(&self, database: &Database) -> Result<Option<LogWay>, Failure> {
        let (log, applied) = (&self.log, database.applied());
        if log.is_foreign(database) {
            return Ok(None);
        }
        let sound_rest = |end: Option<&DurableEnd>| {
            let snapshot = SnapshotId { index: applied.index, term: applied.term };
            let salvaged =
                Salvaged::read(&*self.context.disk, &self.layout.wal, snapshot, end).map_err(error)?;
            Ok::<_, Failure>(salvaged.map(|it| vec![Step::DropCovered(it, database.snapshot.clone())]))
        };
        let mut way = LogWay::default();
        match &log.fault {
            None => {}
            Some(Fault::Missing) => return Ok(None),
            Some(fault) => {
                // Another program that has written the database may have replaced the log too.
                let end = read_log_end(&*self.context.disk, &self.layout).filter(|_| database.is_verified);
                if let Some(end) = &end
                    && let Some(after) = sound_rest(Some(end))?
                {
                    return Ok(Some(LogWay { after, ..way }));
                }
                way.ends_at = Some(log.last_index().max(applied.index));
                if let Fault::Damaged { end, .. } = fault {
                    if let Some(mut after) = sound_rest(None)? {
                        after.push(Step::AcceptShorterLog);
                        return Ok(Some(LogWay { after, ..way }));
                    }
                    let Some(end) = end else { return Ok(None) };
                    way.before.push(Step::CutLog(*end));
                }
            }
        }
        if !log.has_entries_after(applied) {
            let is_own = log.identity.is_some_and(|own| database.cluster.member(own.member_id).is_some());
            if !is_own || !log.is_behind(applied) {
                return Ok(None);
            }
            way.after.push(Step::RecordSnapshot(database.snapshot.clone()));
        }
        way.after.extend(log.fault.as_ref().map(|_| Step::AcceptShorterLog));
        Ok(Some(way))
    }

    /// Completes the plan of a member that keeps its id.
    fn adopt(&mut self, database: &Database, change: Option<(Step, Remedy)>, way: LogWay) {
        let (change, remedy) = change.unzip();
        let has_peers = self.members(database).members().count() != 1;
        let has_findings = Journal::open(self.context.disk.clone(), &self.layout).pending().is_some();
        let plan = &mut self.plan;
        plan.next = match way.ends_at {
            Some(_) if has_peers => AFTER_LOST_ENTRIES,
            None if has_peers && change.is_some() => AFTER_NEW_DATABASE,
            _ => START,
        };
        plan.steps.extend(way.before.into_iter().chain(change).chain(way.after));
        if has_findings || !plan.steps.is_empty() {
            plan.steps.push(Step::CloseFindings(remedy));
        }
        plan.losses.extend(way.ends_at.map(|last| {
            format!("the writes that the log has lost, if there are any; the last certain entry is {last}")
        }));
        plan.caution = (has_peers && !plan.losses.is_empty()).then_some(ONLY_WITHOUT_QUORUM);
    }

    /// The members at the end of the log.
    fn members(&self, database: &Database) -> Cluster {
        self.log.with_changes(database.cluster.clone(), database.applied().index)
    }

    /// The same for the member's present file. Its list counts only if the file is sound and belongs to the log.
    fn own_members(&self, checked: &Checked) -> Cluster {
        match checked {
            Checked::Sound(own) if !self.log.is_foreign(own) => self.members(own),
            _ if self.log.fault.is_none() => self.log.members(),
            _ => Cluster::default(),
        }
    }

    /// Describes the loss if the member accepts its damaged values.
    fn damaged_values(&self) -> Result<String, Failure> {
        let disk = &self.context.disk;
        self.copy_to_draft(&self.layout.db)?;
        let checkpoint = disk.read(&self.layout.checkpoint);
        let copied = checkpoint
            .and_then(|bytes| stanchion_replica::small_file::write(&**disk, &self.draft.checkpoint, &bytes));
        let keys = copied.ok().and_then(|()| damaged_keys(disk, self.draft));
        Ok(match keys {
            None => "damaged values count as right, and no checksum tells which; check keys, leases and permissions".to_owned(),
            Some(keys) if keys.is_empty() => "damaged values of old revisions count as right, until a compaction removes them".to_owned(),
            Some(keys) => {
                let names: Vec<_> = keys.iter().take(KEYS_SHOWN).map(|key| format!("\"{}\"", key.escape_ascii())).collect();
                format!("the values of these keys, {} in all; write them again before clients read them: {}", keys.len(), names.join(" "))
            }
        })
    }

    /// Writes the readable contents of a file to the draft. Returns whether they have all rows.
    fn salvage(&mut self, file: &Path) -> Result<bool, Failure> {
        self.clear_draft()?;
        let is_whole = write_readable(self.context, file, &self.draft.db).map_err(|cause| {
            error(format_args!("nothing can be salvaged ({cause}). If the other members have a quorum, add --set-aside all. Otherwise add --from, \
                 or restore a snapshot"))
        })?;
        if !is_whole {
            self.plan
                .losses
                .push("the history, and the revisions and records that the warnings name".to_owned());
        }
        Ok(is_whole)
    }

    /// Continues from the files that were set aside, also after an interrupted run.
    fn return_to_former_files(&mut self) -> Result<(), Failure> {
        let (disk, dir) = (&self.context.disk, &self.layout.data_dir);
        // The remedy of earlier releases has given the second name.
        let places = [self.layout.former.clone(), dir.join("member.damaged")];
        let Some(former) = places.into_iter().find(|it| self.exists(&it.join("snap/db"))) else {
            return Err(error(format_args!(
                "{} has no database and no log; check --data-dir and --wal-dir",
                dir.display()
            )));
        };
        let db = former.join("snap/db");
        self.plan.findings.push(format!("the member has set its files aside in {}", former.display()));
        if self.request.set_aside.is_some() {
            return Ok(());
        }
        if Database::if_sound(disk, &db)?.is_some() {
            self.copy_to_draft(&db)?;
        } else if self.salvage(&db)? {
            self.plan
                .losses
                .push("damaged values count as right; check keys, leases and permissions".to_owned());
        }
        self.found(&Layout::new(&self.layout.data_dir, Some(&former.join("wal"))))
    }

    /// Completes the plan of a member that founds a cluster with the draft. `former` has its last log, or its subdirectory `former` has.
    fn found(&mut self, former: &Layout) -> Result<(), Failure> {
        let database = self.drafted()?;
        let places: [PathBuf; 2] = [former.wal.clone(), self.layout.wal.join("former")];
        let identity = places.into_iter().find_map(|wal| {
            identity_of_log(self.context.disk.clone(), &Layout { wal, ..former.clone() }).ok()
        });
        let (cluster, count) = (&database.cluster, database.cluster.members().count());
        let own = identity
            .and_then(|own| cluster.member(own.member_id))
            .or(cluster.members().next().filter(|_| count == 1));
        let own = own.ok_or_else(|| {
            error(
                "the files do not tell which member this is. If the others have a quorum, add --set-aside all. Otherwise make a new \
                 cluster from the database with `stanchion util snapshot restore --skip-hash-check --accept-damage`",
            )
        })?;
        let (token, name) = (format!("{:x}", RandomState::new().hash_one(own.id)), own.name.clone());
        self.plan.steps.push(Step::Found(NewCluster {
            token,
            members: vec![(name.clone(), own.peer_urls.clone())],
            name,
        }));
        self.plan
            .losses
            .push(format!("the writes after entry {}, and all watches", database.applied().index));
        self.plan.caution = (count > 1).then_some(ONLY_WITHOUT_QUORUM);
        self.plan.next = AFTER_FOUNDING;
        Ok(())
    }

    fn give_up_database(&mut self, checked: &Checked) -> Result<(), Failure> {
        if self.log.fault.is_some() {
            return Err(error("the log is unusable too, so the member needs a new id: use --set-aside all"));
        }
        let members = self.own_members(checked);
        let own = self.log.identity.map_or(0, |own| own.member_id);
        if members.voters().next().is_some() && !peers_can_repair(&members, own) {
            return Err(error(
                "with fewer than three voters, no majority can send another database. For a damaged one, omit --set-aside. For a \
                 different one, restore the cluster from a snapshot of the right member",
            ));
        }
        match checked {
            Checked::Missing => {}
            _ => self.give_up(
                Step::SetDatabaseAside,
                "start the member. It gets the database of a peer, or applies its whole log again",
            ),
        }
        Ok(())
    }

    fn give_up(&mut self, step: Step, next: &'static str) {
        self.plan.steps.push(step);
        self.plan.losses.push("the data that only this member has".to_owned());
        self.plan.caution = Some("the other members need a quorum, and the right data");
        self.plan.next = next;
    }

    fn drafted(&self) -> Result<Database, Failure> {
        Database::if_sound(&self.context.disk, &self.draft.db)?
            .ok_or_else(|| error("the new database is unusable too; restore a backup"))
    }

    fn copy_to_draft(&self, file: &Path) -> Result<(), Failure> {
        self.clear_draft()?;
        copy_database(&self.context.disk, file, &self.draft.db)
    }

    fn clear_draft(&self) -> Result<(), Failure> {
        let db = &self.draft.db;
        if self.exists(db) {
            self.context.disk.remove_file(db).map_err(|cause| error(go_text(&cause)))
        } else {
            Ok(())
        }
    }

    /// A path that cannot be looked up counts as existing, so that its use reports the cause.
    fn exists(&self, path: &Path) -> bool {
        self.context.disk.exists(path).unwrap_or(true)
    }
}

//! A simulated cluster: one committed log, and members that apply it and archive it while they lead.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use crossbeam_channel::{Receiver, unbounded};
use prost::Message;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_backup::archive::{Archive, Point};
use stanchion_backup::archiver::{Archiver, Condition, Image, KvHash, Next, Source, Written};
use stanchion_backup::format::{Batch, Keys};
use stanchion_backup::lineage::{Lineage, LineageFile};
use stanchion_backup::name::History;
use stanchion_backup::objects::Objects;
use stanchion_backup::recent::Recent;
use stanchion_backup::replay;
use stanchion_backup::restore::{Restored, restore_state, revisions_to_skip};
use stanchion_disk::{Disk, SimDisk};
use stanchion_mvcc::{Applied, RecordEditor, Store, StoreOptions};
use stanchion_raft::{Entry, EntryType};
use stanchion_replica::apply::{Applier, Config};
use stanchion_replica::boot::Layout;

use crate::target::Memory;

pub(crate) const RETENTION_MS: u64 = 400_000;

/// The expected result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) revision: i64,
    pub(crate) hash: u32,
    pub(crate) leases: Vec<i64>,
}

/// Restores a state of the archive. Returns it with its history and its last entry.
pub(crate) fn restored_state(
    objects: &Objects,
    archive: &mut Archive,
    selected: (Option<History>, Point),
) -> Result<(State, Restored), replay::Error> {
    let disk = empty_disk(9);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let restored = restore_state(objects, archive, selected, &shared, &layout().db, |_| {})?;
    Ok((state(&open(disk)), restored))
}

pub(crate) fn keys(digits: &[&str]) -> Keys {
    Keys::parse(&digits.iter().map(|digits| digits.repeat(32) + "\n").collect::<String>()).unwrap()
}

pub(crate) fn state(applier: &Applier) -> State {
    let store = applier.store();
    let hash = store.read().hash_kv(0).unwrap().hash;
    State { revision: store.revision(), hash, leases: applier.lessor().list() }
}

/// A member with its database and its queue for the archive.
struct Member {
    disk: SimDisk,
    applier: Applier,
    recent: Arc<Recent>,
    archiver: Archiver,
    /// Index of the snapshot with which it has joined.
    joined: u64,
}

impl Member {
    /// Applies a batch as a member does it.
    fn apply(&mut self, batch: &Batch) {
        for entry in &batch.entries {
            self.applier.apply(0, entry.index, entry.term, entry.data.clone()).unwrap();
        }
        let store = self.applier.store();
        while store.is_compacting() {
            store.compaction_step(100).unwrap();
        }
    }

    /// Applies the entries that the leader has applied. They get the present time.
    fn follow(&mut self, log: &[Batch], now_ms: u64) {
        let applied = self.applier.applied().index;
        for batch in &log[log.partition_point(|batch| batch.last() <= applied)..] {
            self.apply(batch);
            self.recent.add(now_ms, self.applier.store().revision(), &batch.entries);
        }
    }
}

fn open(disk: SimDisk) -> Applier {
    let (store, recovered) = Store::open(Arc::new(disk), &layout().db, &StoreOptions::default()).unwrap();
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    Applier::open(config, Arc::new(store), &recovered).unwrap()
}

struct View<'a> {
    cluster_id: u64,
    applier: &'a Applier,
    log: &'a [Batch],
    /// The member's log begins after this index.
    truncated: u64,
    leads: bool,
    is_disputed: bool,
    is_deposed: bool,
    now_ms: u64,
}

impl Source for View<'_> {
    fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    fn has_leader(&self) -> bool {
        true
    }

    fn leads(&self) -> bool {
        self.leads
    }

    fn is_disputed(&self) -> bool {
        self.is_disputed
    }

    fn is_current(&self) -> bool {
        self.leads && !self.is_deposed
    }

    fn image(&self) -> Result<Image, String> {
        let store = self.applier.store();
        store.commit().map_err(|cause| cause.to_string())?;
        let mut bytes = Vec::new();
        store.read().write_file_to(&mut bytes).map_err(|cause| cause.to_string())?;
        let pieces: Vec<_> = bytes.chunks(5000).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        Ok(Image {
            revision: store.revision(),
            time_ms: self.now_ms,
            size: bytes.len() as u64,
            pieces: Box::new(pieces.into_iter()),
        })
    }

    fn hash(&self) -> Receiver<Result<KvHash, String>> {
        let (sender, result) = unbounded();
        sender.send(Ok(self.applier.store().read().hash_kv(0).unwrap())).unwrap();
        result
    }

    fn entry(&self, index: u64) -> Result<Option<Entry>, String> {
        let mut entries = self.log.iter().flat_map(|batch| &batch.entries);
        Ok(entries.find(|entry| entry.index == index && index > self.truncated).cloned())
    }

    fn entries(&self, index: u64, _term: u64) -> Result<Written, String> {
        let entries = self.log.iter().flat_map(|batch| &batch.entries);
        let kept: Vec<_> = entries.filter(|entry| entry.index > index.max(self.truncated)).cloned().collect();
        Ok(Box::new(kept.into_iter().map(Ok)))
    }
}

pub(crate) struct Cluster {
    pub(crate) random: Xoshiro256PlusPlus,
    pub(crate) target: Arc<Memory>,
    pub(crate) id: u64,
    /// The keys that a member gets at its next start.
    pub(crate) keys: Keys,
    pub(crate) retention_ms: u64,
    pub(crate) now_ms: u64,
    /// The committed log, as the leader has applied it.
    pub(crate) log: Vec<Batch>,
    /// The members' logs begin after this index.
    pub(crate) truncated: u64,
    members: Vec<Member>,
    pub(crate) leader: usize,
    /// A follower that applies nothing while time passes.
    pub(crate) cut_off: Option<usize>,
    /// The members know that they have different data.
    pub(crate) is_disputed: bool,
    /// The leader passes no read barrier.
    pub(crate) is_deposed: bool,
    term: u64,
    /// Ids of all processes that have run.
    pub(crate) writers: Vec<u64>,
    /// States after each entry, by revision. Some entries do not change the revision.
    pub(crate) states: BTreeMap<i64, Vec<State>>,
    /// Writes up to this time were reported as archived.
    pub(crate) archived_until_ms: u64,
}

/// Files of a member on its disk.
pub(crate) fn layout() -> Layout {
    Layout::new(Path::new("data"), None)
}

/// The disk of a member that has not started yet.
pub(crate) fn empty_disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.create_dir_all(&layout().snap, 0o700).unwrap();
    disk
}

impl Cluster {
    /// Starts an empty cluster with an archive of its own.
    pub(crate) fn new(seed: u64, keys: Keys) -> Cluster {
        Cluster::on(&empty_disk(seed), (seed, 7), Arc::new(Memory::new(seed)), keys, 1_000_000)
    }

    /// Starts a cluster with a copy of a disk for each member.
    pub(crate) fn on(
        disk: &SimDisk,
        (seed, id): (u64, u64),
        target: Arc<Memory>,
        keys: Keys,
        now_ms: u64,
    ) -> Cluster {
        let mut cluster = Cluster {
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            members: Vec::new(),
            target,
            id,
            keys,
            retention_ms: RETENTION_MS,
            now_ms,
            log: Vec::new(),
            truncated: 0,
            leader: 0,
            cut_off: None,
            is_disputed: false,
            is_deposed: false,
            term: 1,
            writers: vec![Xoshiro256PlusPlus::seed_from_u64(!seed).next_u64() >> 1],
            states: BTreeMap::new(),
            archived_until_ms: 0,
        };
        for n in 0..3 {
            let disk = disk.after_power_cut(n);
            let (recent, archiver) = cluster.archiver(&disk);
            cluster.members.push(Member { applier: open(disk.clone()), disk, recent, archiver, joined: 0 });
        }
        cluster.elect(0);
        cluster
    }

    /// Starts a second cluster on a copy of the leader's data directory.
    pub(crate) fn copy(&self, seed: u64) -> Cluster {
        let leader = &self.members[self.leader];
        leader.applier.store().commit().unwrap();
        leader.disk.sync_dir(&layout().snap).unwrap();
        let mut copy =
            Cluster::on(&leader.disk, (seed, self.id), self.target.clone(), self.keys.clone(), self.now_ms);
        // The first entry of the copy follows the copied log, in a later term.
        (copy.log, copy.term, copy.states) = (self.log.clone(), self.term, self.states.clone());
        copy.retention_ms = self.retention_ms;
        for (member, disk) in copy.members.iter_mut().zip((0..).map(|n| leader.disk.after_power_cut(n))) {
            (member.applier, member.disk) = (open(disk.clone()), disk);
        }
        copy.restart_all();
        copy
    }

    /// The condition that a member reports.
    pub(crate) fn condition_of(&self, member: usize) -> Condition {
        self.members[member].archiver.condition()
    }

    /// Restores a state of the archive on a new disk, as `util restore` does it.
    pub(crate) fn restored(objects: &Objects, point: Point) -> Result<SimDisk, replay::Error> {
        let (sim, mut archive) = (empty_disk(1), Archive::read(objects)?);
        let disk: Arc<dyn Disk> = Arc::new(sim.clone());
        let at = restore_state(objects, &mut archive, (None, point), &disk, &layout().db, |_| {})?.at;
        let mut records = RecordEditor::open(disk.clone(), &layout().db, None)?;
        records.skip_to_revision(at.revision + revisions_to_skip(at.revision, archive.highest_revision()))?;
        records.set_applied(Applied { index: 1, term: 1 });
        records.commit()?;
        disk.sync_dir(&layout().snap)?;
        LineageFile::new(disk, &layout())
            .write(Lineage::Restored(archive.descent(archive.head().unwrap())))?;
        Ok(sim)
    }

    pub(crate) fn objects(&self) -> Objects {
        Objects::new(self.target.clone(), self.keys.clone()).with_requests(1)
    }

    fn archiver(&mut self, disk: &SimDisk) -> (Arc<Recent>, Archiver) {
        let writer = self.writers[0] + self.writers.len() as u64;
        self.writers.push(writer);
        let recent = Arc::new(Recent::new(20_000));
        let lineage = LineageFile::new(Arc::new(disk.clone()), &layout());
        (recent.clone(), Archiver::new(self.objects(), recent, lineage, self.retention_ms, writer))
    }

    /// The leader's verified state of the archive.
    pub(crate) fn condition(&self) -> Condition {
        self.condition_of(self.leader)
    }

    /// Whether the leader reports a restorable state of the last seconds.
    pub(crate) fn is_green(&self) -> bool {
        matches!(self.condition(), Condition::Restorable(time_ms) if time_ms + 10_000 > self.now_ms)
    }

    /// Lets seconds pass, in which all members and archivers work, with or without a write each second.
    pub(crate) fn pass(&mut self, seconds: u64, writes: bool) {
        for _ in 0..seconds {
            self.now_ms += 1000;
            if writes {
                self.write();
            }
            let cut_off = self.cut_off;
            (0..3).filter(|member| Some(*member) != cut_off).for_each(|member| self.catch_up(member));
            while self.archive() == Next::Now {}
        }
    }

    /// Lets the clock of the running leader jump ahead.
    pub(crate) fn skip(&mut self, ms: u64) {
        self.members[self.leader].archiver.skip(self.now_ms, self.now_ms + ms);
        self.now_ms += ms;
    }

    /// Index of the last entry up to a time.
    pub(crate) fn index_at(&self, time_ms: u64) -> u64 {
        self.log.iter().rev().find(|batch| batch.time_ms <= time_ms).map_or(0, Batch::last)
    }

    /// The state after the last entry.
    pub(crate) fn newest(&self) -> State {
        state(&self.members[self.leader].applier)
    }

    /// Restarts all members with the present settings.
    pub(crate) fn restart_all(&mut self) {
        (0..3).for_each(|member| self.restart(member));
        self.elect(self.leader);
    }

    pub(crate) fn draw(&mut self, end: u64) -> u64 {
        self.random.next_u64() % end
    }

    /// Makes a member the leader. Its first entry is empty.
    pub(crate) fn elect(&mut self, leader: usize) {
        self.leader = leader;
        self.term += 1;
        self.commit(vec![Bytes::new()]);
    }

    fn commit(&mut self, requests: Vec<Bytes>) {
        let next = self.log.last().map_or(self.members[0].applier.applied().index, Batch::last) + 1;
        let entry = |(n, data)| Entry { index: next + n, term: self.term, ..Entry::normal(data) };
        let entries: Vec<Entry> = (0..).zip(requests).map(entry).collect();
        let member = &mut self.members[self.leader];
        member.follow(&self.log, self.now_ms);
        let mut batch = Batch { time_ms: self.now_ms, revision: 0, entries };
        for entry in &batch.entries {
            member.apply(&Batch { entries: vec![entry.clone()], ..batch });
            let state = state(&member.applier);
            self.states.entry(state.revision).or_default().push(state);
        }
        batch.revision = member.applier.store().revision();
        member.recent.add(batch.time_ms, batch.revision, &batch.entries);
        self.log.push(batch);
    }

    /// Commits some random requests.
    pub(crate) fn write(&mut self) {
        let count = 1 + self.draw(4);
        let requests = (0..count).map(|_| self.request()).collect();
        self.commit(requests);
    }

    fn request(&mut self) -> Bytes {
        let key = Bytes::from(format!("key{}", self.draw(20)));
        let id = self.random.next_u64();
        let header = pb::RequestHeader { id, ..pb::RequestHeader::default() };
        let request = |kind, request: &dyn Fn() -> Vec<u8>| wrap(&header, kind, &request());
        let revision = self.members[self.leader].applier.store().revision();
        match self.draw(20) {
            0 => {
                let lease = pb::LeaseGrantRequest { id: self.draw(1000).cast_signed() + 1, ttl: 60 };
                request(RequestKind::LeaseGrant, &|| lease.encode_to_vec())
            }
            1 | 2 => request(RequestKind::DeleteRange, &|| {
                pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }.encode_to_vec()
            }),
            3 if revision > 10 => request(RequestKind::Compaction, &|| {
                pb::CompactionRequest { revision: revision - 8, physical: false }.encode_to_vec()
            }),
            _ => {
                let value = Bytes::from(vec![b'v'; usize::try_from(self.draw(300)).unwrap()]);
                request(RequestKind::Put, &|| {
                    pb::PutRequest { key: key.clone(), value: value.clone(), ..Default::default() }
                        .encode_to_vec()
                })
            }
        }
    }

    /// Lets a member apply the entries that it lacks.
    pub(crate) fn catch_up(&mut self, member: usize) {
        self.members[member].follow(&self.log, self.now_ms);
    }

    /// Restarts a member. Its queue is empty then, except for the entries of its log.
    pub(crate) fn restart(&mut self, member: usize) {
        let kept = usize::try_from(self.draw(20)).unwrap();
        let (recent, archiver) = self.archiver(&self.members[member].disk.clone());
        let member = &mut self.members[member];
        (member.recent, member.archiver) = (recent, archiver);
        let (applied, revision) = (member.applier.applied().index, member.applier.store().revision());
        let entries = self.log.iter().flat_map(|batch| &batch.entries).filter(|entry| entry.index <= applied);
        let entries: Vec<Entry> = entries.cloned().collect();
        member.recent.add(self.now_ms, revision, &entries[entries.len().saturating_sub(kept)..]);
    }

    /// Replaces a member by one that joins with a snapshot. It has no lineage, and the logs begin behind the present entries.
    pub(crate) fn join(&mut self, member: usize) {
        self.join_alone(member);
        self.truncated = self.members[member].joined;
    }

    /// Same as [`join`](Self::join), after a change of the members. The others keep their logs.
    pub(crate) fn replace(&mut self, member: usize) {
        let leader = &self.members[self.leader];
        let index = leader.applier.applied().index + 1;
        let change = Entry { index, term: self.term, entry_type: EntryType::ConfChange, ..Entry::default() };
        let batch = Batch {
            time_ms: self.now_ms,
            revision: leader.applier.store().revision(),
            entries: vec![change],
        };
        self.log.push(batch);
        self.catch_up(self.leader);
        self.join_alone(member);
    }

    fn join_alone(&mut self, member: usize) {
        self.catch_up(member);
        let disk = self.members[member].disk.clone();
        let lineage = layout().snap.with_file_name("lineage");
        if disk.exists(&lineage).unwrap() {
            disk.remove_file(&lineage).unwrap();
        }
        (self.members[member].recent, self.members[member].archiver) = self.archiver(&disk);
        self.members[member].joined = self.log.last().map_or(0, Batch::last);
    }

    /// Lets the archivers of all members work.
    pub(crate) fn archive(&mut self) -> Next {
        let mut next = Next::Later;
        for (n, member) in self.members.iter_mut().enumerate() {
            let view = View {
                is_disputed: self.is_disputed,
                is_deposed: self.is_deposed,
                cluster_id: self.id,
                applier: &member.applier,
                log: &self.log,
                truncated: self.truncated.max(member.joined),
                leads: n == self.leader,
                now_ms: self.now_ms,
            };
            if member.archiver.step(self.now_ms, &view).is_ok_and(|it| it == Next::Now) {
                next = Next::Now;
            }
            if let Condition::Restorable(time_ms) = member.archiver.condition() {
                self.archived_until_ms = self.archived_until_ms.max(time_ms);
            }
        }
        next
    }
}

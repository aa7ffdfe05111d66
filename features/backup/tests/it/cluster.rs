//! A simulated cluster: one committed log, and members that apply it and archive it while they lead.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_backup::archiver::{Archiver, Image, Next, Source, Written};
use stanchion_backup::format::{Batch, Keys};
use stanchion_backup::recent::Recent;
use stanchion_disk::SimDisk;
use stanchion_mvcc::{Store, StoreOptions};
use stanchion_raft::Entry;
use stanchion_replica::apply::{Applier, Config};

use crate::target::Memory;

pub(crate) const RETENTION_MS: u64 = 400_000;

/// What a restored state must equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) revision: i64,
    pub(crate) hash: u32,
    pub(crate) leases: Vec<i64>,
}

pub(crate) fn state(applier: &Applier) -> State {
    let store = applier.store();
    let hash = store.read().hash_kv(0).unwrap().hash;
    State { revision: store.revision(), hash, leases: applier.lessor().list() }
}

/// A member with its database and its queue for the archive.
struct Member {
    applier: Applier,
    recent: Arc<Recent>,
    archiver: Archiver,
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

    /// Applies the entries that the leader has applied.
    fn follow(&mut self, log: &[Batch]) {
        let applied = self.applier.applied().index;
        for batch in log.iter().filter(|batch| batch.last() > applied) {
            self.apply(batch);
            self.recent.add(batch.time_ms, self.applier.store().revision(), &batch.entries);
        }
    }
}

fn open(disk: SimDisk) -> Applier {
    let (store, recovered) = Store::open(Arc::new(disk), Path::new("db"), &StoreOptions::default()).unwrap();
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    Applier::open(config, Arc::new(store), &recovered).unwrap()
}

struct View<'a> {
    applier: &'a Applier,
    log: &'a [Batch],
    /// The member's log begins after this index.
    truncated: u64,
    leads: bool,
    now_ms: u64,
}

impl Source for View<'_> {
    fn cluster_id(&self) -> u64 {
        7
    }

    fn leads(&self) -> bool {
        self.leads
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

    fn entry(&self, index: u64) -> Result<Option<Entry>, String> {
        Ok(self.entries(index - 1, 0)?.next().transpose()?.filter(|entry| entry.index == index))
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
    pub(crate) keys: Keys,
    pub(crate) now_ms: u64,
    /// The committed log, as the leader has applied it.
    pub(crate) log: Vec<Batch>,
    /// The members' logs begin after this index.
    pub(crate) truncated: u64,
    members: Vec<Member>,
    pub(crate) leader: usize,
    term: u64,
    /// States after each entry, by revision. Some entries do not change the revision.
    pub(crate) states: BTreeMap<i64, Vec<State>>,
    /// Writes up to this time were reported as archived.
    pub(crate) archived_until_ms: u64,
}

impl Cluster {
    pub(crate) fn new(seed: u64, keys: Keys) -> Cluster {
        let target = Arc::new(Memory::new(seed));
        let member = |n: u64| {
            let recent = Arc::new(Recent::new(20_000));
            Member {
                applier: open(SimDisk::new(seed + n)),
                archiver: Archiver::new(target.clone(), recent.clone(), keys.clone(), RETENTION_MS),
                recent,
            }
        };
        let mut cluster = Cluster {
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            members: (0..3).map(member).collect(),
            target,
            keys,
            now_ms: 1_000_000,
            log: Vec::new(),
            truncated: 0,
            leader: 0,
            term: 1,
            states: BTreeMap::new(),
            archived_until_ms: 0,
        };
        cluster.elect(0);
        cluster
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
        let next = self.log.last().map_or(1, |batch| batch.last() + 1);
        let entry = |(n, data)| Entry { index: next + n, term: self.term, ..Entry::normal(data) };
        let entries: Vec<Entry> = (0..).zip(requests).map(entry).collect();
        let member = &mut self.members[self.leader];
        member.follow(&self.log);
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

    /// Lets a member apply what it lacks.
    pub(crate) fn catch_up(&mut self, member: usize) {
        self.members[member].follow(&self.log);
    }

    /// Restarts a member. Its queue is empty then, except for the entries of its log.
    pub(crate) fn restart(&mut self, member: usize) {
        let kept = usize::try_from(self.draw(20)).unwrap();
        let member = &mut self.members[member];
        member.recent = Arc::new(Recent::new(20_000));
        member.archiver =
            Archiver::new(self.target.clone(), member.recent.clone(), self.keys.clone(), RETENTION_MS);
        let (applied, revision) = (member.applier.applied().index, member.applier.store().revision());
        let entries = self.log.iter().flat_map(|batch| &batch.entries).filter(|entry| entry.index <= applied);
        let entries: Vec<Entry> = entries.cloned().collect();
        member.recent.add(self.now_ms, revision, &entries[entries.len().saturating_sub(kept)..]);
    }

    /// Lets the archivers of all members work.
    pub(crate) fn archive(&mut self) -> Next {
        let mut next = Next::Later;
        for (n, member) in self.members.iter_mut().enumerate() {
            let view = View {
                applier: &member.applier,
                log: &self.log,
                truncated: self.truncated,
                leads: n == self.leader,
                now_ms: self.now_ms,
            };
            if member.archiver.step(self.now_ms, &view).is_ok_and(|it| it == Next::Now) {
                next = Next::Now;
            }
            self.archived_until_ms =
                self.archived_until_ms.max(member.archiver.archived_until_ms().unwrap_or(0));
        }
        next
    }
}

//! Test cluster: members without threads, driven step by step.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_disk::RealDisk;
use stanchion_mvcc::{DamageHandler, StoreSettings};
use stanchion_raft::{Message, MessageType, Role};
use stanchion_replica::apply::{Applier, Config, Effect};
use stanchion_replica::boot::{Booted, Bootstrap, Layout, NewCluster, boot};
use stanchion_replica::consensus::{AppendWork, Consensus, ConsensusConfig, Truncation, TruncationPolicy};
use stanchion_replica::member::{DatabaseFiles, LogWriter, Retention, StateMachine};
use stanchion_replica::snapshot::of_image;
use stanchion_wal::Options;

pub(crate) struct Member {
    pub(crate) id: u64,
    /// Raft, with the numbers of waiting reads.
    pub(crate) raft: Consensus<u64>,
    pub(crate) machine: StateMachine,
    log: LogWriter,
    pub(crate) files: DatabaseFiles,
    pub(crate) effects: BTreeMap<u64, Effect>,
    /// Numbers of the confirmed reads.
    pub(crate) confirmed: Vec<u64>,
    /// Messages to deliver.
    pub(crate) outbox: Vec<Message>,
    pub(crate) truncations: usize,
    /// Number of snapshots sent.
    pub(crate) sent: usize,
    /// Databases in transit, each with its snapshot message.
    pub(crate) databases: Vec<(Message, Vec<u8>)>,
    /// Number of received databases that were installed.
    pub(crate) installed: usize,
    pub(crate) hub: stanchion_watch::Hub,
    requests: u64,
    /// The disk accepts writes but does not finish them.
    hangs: bool,
    /// Unfinished writes.
    held: Vec<AppendWork>,
}

pub(crate) fn founders(names: &[&str], own: &str) -> NewCluster {
    let members = names
        .iter()
        .zip(1..)
        .map(|(name, n)| ((*name).to_owned(), vec![format!("http://127.0.0.1:{n}")]))
        .collect();
    NewCluster { token: "tests".into(), members, name: own.to_owned() }
}

impl Member {
    pub(crate) fn start(dir: &Path, cluster: &NewCluster, truncation: TruncationPolicy) -> Member {
        Member::start_as(dir, &Bootstrap::New(cluster.clone()), truncation)
    }

    pub(crate) fn start_as(dir: &Path, bootstrap: &Bootstrap, truncation: TruncationPolicy) -> Member {
        let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
        let layout = Layout::new(dir, None);
        let wal_options = Options::default().segment_size(1 << 16);
        let options = StoreSettings::default().with_checksums(DamageHandler::new(|_| {}));
        let booted: Booted =
            boot(Arc::new(RealDisk), &layout, config, &options, wal_options, bootstrap).expect("it starts");
        let id = booted.identity.member_id;
        let consensus_config = ConsensusConfig {
            rejoins: false,
            election_ticks: 10,
            election_timeout: Duration::from_secs(1),
            pre_vote: true,
            read_retry_ticks: 5,
            request_timeout: Duration::MAX,
            truncation,
            seed: id,
            start_id: 1,
        };
        let mut raft = Consensus::new(id, &booted.start, &consensus_config).expect("the log fits");
        raft.start().expect("it may campaign");
        let hub = stanchion_watch::Hub::new(booted.applier.store().revision(), 128);
        let retention = Retention { segments: 1, snapshots: 2 };
        Member {
            id,
            raft,
            machine: StateMachine::new(booted.applier, id, 1000),
            log: LogWriter::new(Arc::new(RealDisk), booted.wal, booted.snapshots.clone(), retention),
            files: DatabaseFiles { disk: Arc::new(RealDisk), layout, options, snapshots: booted.snapshots },
            sent: 0,
            databases: Vec::new(),
            installed: 0,
            effects: BTreeMap::new(),
            confirmed: Vec::new(),
            outbox: Vec::new(),
            truncations: 0,
            hub,
            requests: 0,
            hangs: false,
            held: Vec::new(),
        }
    }

    /// The applied state.
    pub(crate) fn applier(&self) -> &Applier {
        self.machine.applier()
    }

    /// Does all pending work.
    pub(crate) fn run(&mut self) {
        loop {
            let outputs = self.raft.take_outputs().expect("raft goes on");
            let idle =
                outputs.writes.is_empty() && outputs.apply.is_empty() && outputs.truncate_before.is_none();
            if let Some(leadership) = outputs.leadership {
                self.machine.handle_leadership(0, leadership);
            }
            self.outbox.extend(outputs.messages);
            self.confirmed.extend(outputs.confirmed);
            for message in outputs.snapshots {
                self.send_database(message);
            }
            if self.hangs {
                self.held.extend(outputs.writes)
            } else {
                self.write(outputs.writes)
            }
            for work in outputs.apply {
                let done = self.machine.apply(0, work, |_, _, _| {}).expect("the store takes it");
                for effect in done.effects {
                    if let Some((revision, events)) = &effect.events {
                        self.hub.publish(*revision, events.clone());
                    }
                    self.effects.insert(effect.id, effect);
                }
                self.raft.handle_applied(done.report).expect("raft goes on");
            }
            if let Some(keep_from) = outputs.truncate_before {
                let prepared = Truncation::prepare(keep_from, self.applier().store());
                let (truncation, _) = prepared.expect("the store commits");
                self.log.truncate(&truncation).expect("the log lets go");
                self.log
                    .retention()
                    .purge_snapshots(&self.files.snapshots, truncation.snapshot.metadata.index)
                    .unwrap();
                self.raft.handle_truncated(&truncation).expect("raft goes on");
                self.truncations += 1;
            }
            if idle {
                return;
            }
        }
    }

    fn write(&mut self, writes: Vec<AppendWork>) {
        self.log.write(writes).expect("the log takes it");
        self.log.sync().expect("the log is durable");
        let durable = self.log.take_durable();
        for snapshot in durable.iter().filter_map(AppendWork::snapshot) {
            self.install(snapshot.metadata.index).expect("it was received");
            self.hub.restore(self.machine.applier().store().revision());
            self.installed += 1;
        }
        self.raft.handle_written(durable).expect("raft goes on");
    }

    /// Installs the received database for the snapshot at `index`.
    pub(crate) fn install(&mut self, index: u64) -> Result<(), stanchion_replica::boot::BootError> {
        self.machine.install(0, &self.files, index, false).map(drop)
    }

    /// Makes the disk hang.
    pub(crate) fn hang(&mut self) {
        self.hangs = true;
    }

    /// Whether the disk has unfinished writes.
    pub(crate) fn owes_syncs(&self) -> bool {
        !self.held.is_empty()
    }

    /// Finishes all outstanding writes; later ones finish at once.
    pub(crate) fn wake(&mut self) {
        self.hangs = false;
        let held = std::mem::take(&mut self.held);
        self.write(held);
    }

    /// Snapshot of the committed database, and its bytes.
    pub(crate) fn image(&self) -> (stanchion_raft::Snapshot, Vec<u8>) {
        self.applier().store().commit().expect("the store commits");
        let image = self.applier().store().read();
        let mut bytes = Vec::new();
        image.write_file_to(&mut bytes).expect("the file is read");
        (of_image(&image).expect("the file's records are read"), bytes)
    }

    fn send_database(&mut self, mut message: Message) {
        let (snapshot, bytes) = self.image();
        message.snapshot = Some(Box::new(snapshot));
        self.databases.push((message, bytes));
        self.sent += 1;
    }

    /// Receives a database from another member, up to the message for raft.
    pub(crate) fn receive_database(&mut self, message: Message, bytes: &[u8]) {
        let index = message.snapshot.as_ref().expect("a snapshot message").metadata.index;
        let mut receiver = self.files.snapshots.receive_database(index).expect("it begins");
        receiver.write(bytes).expect("it is written");
        receiver.finish(bytes.len() as u64).expect("it is complete");
        self.raft.handle_message(message).expect("raft takes it");
    }

    /// Begins a linearizable read. Returns its number.
    pub(crate) fn read(&mut self) -> u64 {
        self.requests += 1;
        self.raft.read(self.requests);
        self.requests
    }

    /// Whether a read may run.
    pub(crate) fn has_confirmed(&self, read: u64) -> bool {
        self.confirmed.contains(&read)
    }

    /// Writes to the log and does nothing else, like a member that stops at this point.
    pub(crate) fn run_only_the_log(&mut self) {
        let writes = self.raft.take_outputs().expect("raft goes on").writes;
        self.log.write(writes).expect("the log takes it");
        self.log.sync().expect("the log is durable");
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.leadership().role == Role::Leader
    }

    /// Proposes a request. Returns the id under which its effect is found.
    pub(crate) fn propose(&mut self, kind: RequestKind, request: &impl prost::Message) -> u64 {
        self.requests += 1;
        let id = self.id.wrapping_add(self.requests);
        let header = pb::RequestHeader { id, ..Default::default() };
        let data = wrap(&header, kind, &request.encode_to_vec());
        self.raft.propose(Duration::ZERO, data);
        id
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> u64 {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        self.propose(RequestKind::Put, &request)
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let row = self.applier().store().get(key.as_bytes(), 0).expect("the store reads")?;
        let pair = stanchion_api::mvccpb::KeyValue::decode(row).expect("a pair");
        Some(String::from_utf8(pair.value.to_vec()).expect("text"))
    }
}

/// Members and the messages between them.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    wire: VecDeque<Message>,
    /// Members that lose all messages.
    pub(crate) cut_off: Vec<u64>,
    /// Keeps databases in transit.
    pub(crate) hold_databases: bool,
    /// Number of databases to lose.
    pub(crate) lose_databases: usize,
    /// Loses messages that transfer leadership.
    lose_offers: bool,
}

impl Cluster {
    pub(crate) fn new(members: Vec<Member>) -> Cluster {
        Cluster {
            members,
            wire: VecDeque::new(),
            cut_off: Vec::new(),
            hold_databases: false,
            lose_databases: 0,
            lose_offers: false,
        }
    }

    /// Delivers messages and does work until nothing is left.
    pub(crate) fn settle(&mut self) {
        loop {
            for member in &mut self.members {
                member.run();
                self.wire.append(&mut VecDeque::from(std::mem::take(&mut member.outbox)));
            }
            let databases = self.carry_databases();
            if self.wire.is_empty() && databases == 0 {
                return;
            }
            for message in std::mem::take(&mut self.wire) {
                if self.lose_offers && message.msg_type == MessageType::TimeoutNow {
                    continue;
                }
                if self.cut_off.contains(&message.to) || self.cut_off.contains(&message.from) {
                    continue;
                }
                if let Some(member) = self.members.iter_mut().find(|member| member.id == message.to) {
                    // Messages of an older term or configuration may be refused.
                    member.raft.handle_message(message).expect("raft goes on");
                }
            }
        }
    }

    /// Delivers databases, and returns how many were sent. A database for an unreachable member is reported
    /// as lost.
    fn carry_databases(&mut self) -> usize {
        let mut on_the_way = Vec::new();
        if self.hold_databases {
            return 0;
        }
        for member in &mut self.members {
            on_the_way.append(&mut member.databases);
        }
        for (message, bytes) in &on_the_way {
            let (from, to) = (message.from, message.to);
            let lost = self.lose_databases > 0;
            self.lose_databases = self.lose_databases.saturating_sub(1);
            let reachable = !lost && !self.cut_off.contains(&to) && !self.cut_off.contains(&from);
            let receiver = self.members.iter_mut().find(|member| reachable && member.id == to);
            let delivered = receiver.is_some();
            if let Some(receiver) = receiver {
                receiver.receive_database(message.clone(), bytes);
            }
            let sender = self.members.iter_mut().find(|member| member.id == from);
            sender.expect("it has just sent").raft.handle_snapshot_sent(to, delivered);
        }
        on_the_way.len()
    }

    /// Advances the time by `ticks`, and settles after each tick.
    pub(crate) fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            for member in &mut self.members {
                member.raft.handle_tick(Duration::ZERO).expect("raft goes on");
            }
            self.settle();
        }
    }

    /// Advances the time by one tick and loses messages that transfer leadership.
    pub(crate) fn tick_without_offers(&mut self) {
        self.lose_offers = true;
        self.tick(1);
        self.lose_offers = false;
    }

    pub(crate) fn leader(&mut self) -> &mut Member {
        let cut_off = self.cut_off.clone();
        self.members
            .iter_mut()
            .find(|member| member.is_leader() && !cut_off.contains(&member.id))
            .expect("somebody leads")
    }
}

//! Simulated groups of [`Replica`]s: results of requests, changes of members, and snapshots in the background.

use std::io::BufRead;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use proptest::prelude::*;
use stanchion_raftlog::disk::{Disk, SimDisk};
use stanchion_raftlog::raft::Message;
use stanchion_raftlog::{
    COMMAND_LEN_MAX, Cause, Change, Error, Failure, Job, Options, Refusal, Replica, Result, Service,
    Settings, SnapshotWriter,
};

use crate::cases;

const FIRST: &str = "1=host:1,2=host:2,3=host:3";

/// All commands. The output is their length.
#[derive(Default)]
pub(crate) struct Text(pub(crate) String);

impl Service for Text {
    type Output = usize;

    fn apply(&mut self, command: &[u8]) -> Result<usize, Cause> {
        assert!(command != b"panic", "as requested");
        self.0 += str::from_utf8(command)?;
        Ok(self.0.len())
    }

    fn snapshot(&self) -> Result<SnapshotWriter, Cause> {
        let view = self.0.clone();
        Ok(Box::new(move |output| output.write_all(view.as_bytes())))
    }

    fn restore(&mut self, snapshot: &mut dyn BufRead) -> Result<(), Cause> {
        self.0 = std::io::read_to_string(snapshot)?;
        Ok(())
    }
}

pub(crate) fn settings(id: u64, disk: &SimDisk, members: &str) -> Settings {
    let mut settings = Settings::new(id, "node", members);
    settings.storage = Options::default().disk(Arc::new(disk.clone())).log_size(1000).cache_size(300);
    settings.may_create = true;
    settings
}

type Slot<T> = Arc<OnceLock<Result<T, Failure>>>;

fn slot<T: Send + Sync>() -> (Slot<T>, impl FnOnce(Result<T, Failure>) + Send) {
    let slot = Slot::default();
    (slot.clone(), move |result| assert!(slot.set(result).is_ok()))
}

struct Member {
    disk: SimDisk,
    replica: Replica<Text>,
    job: Option<Job<Text>>,
    delays_jobs: bool,
    is_cut_off: bool,
    /// Whether it applies only one entry in each turn.
    is_slow: bool,
}

impl Member {
    fn start(id: u64, disk: SimDisk, session: u64) -> Self {
        let replica = Replica::open(settings(id, &disk, FIRST), session, Text::default()).unwrap();
        Self { disk, replica, job: None, delays_jobs: false, is_cut_off: false, is_slow: false }
    }

    fn work(&mut self, sent: &mut Vec<Message>) -> Result<()> {
        if let Some(job) = self.job.take_if(|_| !self.delays_jobs) {
            self.replica.finish(job())?;
        }
        while self.replica.work(|message| sent.push(message), || !self.is_slow)? && !self.is_slow {}
        self.job = self.replica.next_job().or(self.job.take());
        Ok(())
    }
}

/// Nodes 1 to 4. At first, node 1 leads and node 4 is not a member.
struct Group {
    members: Vec<Member>,
    starts: u64,
    /// The errors that have stopped a replica, except power cuts.
    errors: Vec<Error>,
}

impl Group {
    fn new() -> Self {
        let members = (1..=4).map(|id| Member::start(id, SimDisk::new(id), id)).collect();
        let mut group = Self { members, starts: 4, errors: Vec::new() };
        group.at(1).replica.raft().campaign().unwrap();
        group.ticks(2);
        group
    }

    fn at(&mut self, id: u64) -> &mut Member {
        &mut self.members[id as usize - 1]
    }

    fn cut_power(&mut self, id: u64) {
        self.starts += 1;
        let session = self.starts;
        *self.at(id) = Member::start(id, self.at(id).disk.after_power_cut(session), session);
    }

    fn work(&mut self, id: u64) {
        let mut sent = Vec::new();
        let worked = self.at(id).work(&mut sent);
        for message in sent {
            let (to, mut state) = (message.to, Vec::new());
            let mut arrives = !self.at(id).is_cut_off && !self.at(to).is_cut_off;
            if message.snapshot.is_some() {
                arrives = arrives
                    && self.at(id).replica.snapshots().send(&message, &mut state).is_ok()
                    && self.at(to).replica.snapshots().receive(&message, &mut &state[..]).is_ok();
                self.at(id).replica.raft().report_snapshot(to, arrives);
            }
            if arrives && let Err(error @ Error::Lost { .. }) = self.at(to).replica.step(message) {
                self.errors.push(error);
            }
        }
        if let Err(error) = worked {
            let has_power = !self.at(id).disk.is_crashed();
            self.errors.extend(has_power.then_some(error));
            self.cut_power(id);
        }
    }

    fn ticks(&mut self, count: u64) {
        for _ in 0..count {
            self.members.iter_mut().for_each(|it| assert!(it.replica.tick().is_ok() || it.disk.is_crashed()));
            (0..16).for_each(|turn| self.work(1 + turn % 4));
        }
    }

    fn result<T: Clone>(&mut self, slot: &Slot<T>) -> Result<T, Failure> {
        (0..=100).take_while(|_| slot.get().is_none()).for_each(|_| self.ticks(1));
        slot.get().expect("a request ends within ten election timeouts").clone()
    }

    fn begin_proposal(&mut self, id: u64, command: &str) -> Slot<usize> {
        let (slot, done) = slot();
        self.at(id).replica.propose(command.into(), done);
        slot
    }

    fn begin_read(&mut self, id: u64) -> Slot<String> {
        let (slot, done) = slot();
        self.at(id).replica.read(|text| done(text.map(|text| text.0.clone())));
        slot
    }

    fn begin_change(&mut self, id: u64, change: Change) -> Slot<()> {
        let (slot, done) = slot();
        self.at(id).replica.change(change, done);
        slot
    }

    fn propose(&mut self, id: u64, command: &str) -> Result<usize, Failure> {
        let slot = self.begin_proposal(id, command);
        self.result(&slot)
    }

    fn read(&mut self, id: u64) -> Result<String, Failure> {
        let slot = self.begin_read(id);
        self.result(&slot)
    }

    fn change(&mut self, id: u64, change: Change) -> Result<(), Failure> {
        let slot = self.begin_change(id, change);
        self.result(&slot)
    }

    /// Proposes enough for several snapshots.
    fn fill(&mut self) {
        (0..60).for_each(|_| assert!(self.propose(1, "x").is_ok()));
    }

    fn damage_snapshot(&mut self, id: u64) {
        let index = self.at(id).replica.raft().storage().snapshot_metadata().index;
        self.at(id).disk.flip_bit(Path::new(&format!("node/snap/{index:016x}.snap.db")), 10, 0).unwrap();
    }
}

fn add(id: u64) -> Change {
    Change::Add(id, format!("host:{id}"))
}

#[test]
fn each_member_returns_the_outputs_of_its_own_proposals() {
    let mut group = Group::new();
    let slots = [(1, "a"), (2, "bb"), (3, "")].map(|(id, command)| group.begin_proposal(id, command));
    assert_eq!(slots.map(|slot| group.result(&slot)), [Ok(1), Ok(3), Ok(3)]);
    let len = COMMAND_LEN_MAX + 1;
    assert_eq!(group.propose(2, &"x".repeat(len)), Err(Refusal::TooLarge(len).into()));
    assert_eq!(group.read(3).unwrap(), "abb");
}

#[test]
fn commands_that_wait_together_share_an_entry_up_to_its_limit() {
    let (mut group, large) = (Group::new(), "x".repeat(1 << 20));
    let before = group.at(2).replica.applied();
    let slots = ["a", "", &large, "bb", ""].map(|command| group.begin_proposal(2, command));
    let lens = [1, 1, large.len() + 1, large.len() + 3, large.len() + 3];
    assert_eq!(slots.map(|slot| group.result(&slot)), lens.map(Ok));
    assert_eq!(group.at(2).replica.applied(), before + 2);
}

#[test]
fn a_partly_applied_entry_is_applied_once_after_a_power_cut() {
    let mut group = Group::new();
    group.at(1).is_slow = true;
    let commands = Vec::from_iter((0..40).map(|number| format!("<{number:050}>")));
    let slots = Vec::from_iter(commands.iter().map(|command| group.begin_proposal(1, command)));
    group.ticks(3);
    assert!(slots[0].get().is_some() && slots[39].get().is_none());
    group.cut_power(1);
    assert_eq!(group.read(1).unwrap(), commands.concat());
}

#[test]
fn no_request_of_a_follower_waits_for_a_heartbeat() {
    let mut group = Group::new();
    let deliver = |group: &mut Group| (0..12).for_each(|turn| group.work(1 + turn % 3));
    for (id, len) in [(1, 1), (3, 2)] {
        let write = group.begin_proposal(id, "x");
        deliver(&mut group);
        assert_eq!(write.get(), Some(&Ok(len)));
        let read = group.begin_read(2);
        deliver(&mut group);
        assert_eq!(read.get(), Some(&Ok("x".repeat(len))));
    }
}

#[test]
fn followers_learn_of_a_removal_that_commits_behind_a_large_command() {
    let mut group = Group::new();
    group.begin_proposal(1, &"x".repeat(1 << 20));
    group.work(1);
    let removal = group.begin_change(1, Change::Remove(1));
    (0..12).for_each(|turn| group.work(1 + turn % 3));
    assert_eq!(removal.get(), Some(&Ok(())));
    assert!(!group.at(2).replica.raft().conf_state().contains(1));
}

#[test]
fn a_leader_that_is_cut_off_answers_unknown_and_then_refuses() {
    let mut group = Group::new();
    group.at(1).is_cut_off = true;
    let (read, change) = (group.begin_read(1), group.begin_change(1, add(4)));
    assert_eq!(group.propose(1, "lost"), Err(Failure::Unknown));
    assert_eq!(
        (group.result(&read), group.result(&change)),
        (Err(Refusal::Unavailable.into()), Err(Failure::Unknown))
    );
    assert_eq!(group.propose(1, "refused"), Err(Refusal::Unavailable.into()));
    group.at(1).is_cut_off = false;
    assert_eq!(group.propose(1, "new"), Ok(3));
}

#[test]
fn a_new_leader_ends_the_proposals_of_the_former_one_and_serves_its_reads() {
    let mut group = Group::new();
    group.at(1).is_cut_off = true;
    let forwarded = group.begin_proposal(2, "lost");
    assert_eq!(group.read(2).unwrap(), "");
    assert_eq!(forwarded.get(), Some(&Err(Failure::Unknown)));
}

#[test]
fn each_change_has_a_result_on_a_follower() {
    let mut group = Group::new();
    group.at(4).is_cut_off = true;
    let concurrent =
        [4, 9].map(|id| group.begin_change(2, if id == 4 { add(4) } else { Change::Remove(id) }));
    assert_eq!(concurrent.map(|slot| group.result(&slot)), [Ok(()), Err(Refusal::NoMember.into())]);
    group.at(3).is_cut_off = true;
    for (change, result) in [
        (add(4), Ok(())),
        (add(0), Err(Refusal::InvalidMember)),
        (Change::Add(5, "http://host:5".into()), Err(Refusal::InvalidMember)),
        (Change::Add(5, "host:4".into()), Err(Refusal::InUse)),
        (Change::Add(4, "host:5".into()), Err(Refusal::InUse)),
        (Change::Promote(4), Err(Refusal::Lagging)),
        (Change::Move(4, "host:1".into()), Err(Refusal::InUse)),
        (Change::Move(5, "moved:5".into()), Err(Refusal::NoMember)),
        (Change::Move(2, "moved:2".into()), Err(Refusal::Lagging)),
        (Change::Move(3, "moved:3".into()), Ok(())),
        (Change::Promote(1), Ok(())),
        (Change::Remove(1), Err(Refusal::Lagging)),
        (Change::Remove(3), Ok(())),
        (Change::Remove(3), Ok(())),
        (add(3), Err(Refusal::InUse)),
        (Change::Promote(3), Err(Refusal::NoMember)),
        (Change::Remove(1), Ok(())),
    ] {
        assert_eq!(group.change(2, change.clone()), result.map_err(Failure::from), "{change:?}");
    }
    assert_eq!((group.read(1), group.read(2)), (Err(Refusal::Removed.into()), Ok(String::new())));
    assert_eq!(group.change(2, Change::Remove(2)), Err(Refusal::LastVoter.into()));
}

#[test]
fn the_group_keeps_its_leader_and_commits_while_snapshots_are_written_and_restored() {
    let mut group = Group::new();
    group.at(3).is_cut_off = true;
    group.fill();
    // The quorum now needs node 3, which restores a snapshot while the leader writes one.
    (group.at(2).is_cut_off, group.at(3).is_cut_off) = (true, false);
    (group.at(1).delays_jobs, group.at(3).delays_jobs) = (true, true);
    group.fill();
    assert!(group.at(1).job.is_some() && group.at(3).job.is_some());
    assert_eq!((group.read(3), group.at(3).replica.applied()), (Err(Refusal::Unavailable.into()), 1));
    (group.at(1).delays_jobs, group.at(3).delays_jobs) = (false, false);
    assert_eq!((group.read(3), group.at(3).replica.raft().term()), (Ok("x".repeat(120)), 1));
    group.ticks(2);
    assert_eq!(group.at(1).disk.list(Path::new("node/snap")).unwrap().len(), 2, "old files are removed");
}

#[test]
fn addresses_arrive_with_a_snapshot_and_survive_a_restart() {
    let mut group = Group::new();
    group.fill();
    for change in [Change::Move(1, "moved:1".into()), Change::Remove(2), add(4), Change::Promote(4)] {
        group.change(3, change).unwrap();
    }
    let moved = settings(4, &group.at(4).disk.after_power_cut(1), "1=host:1,3=moved:3");
    let replica = Replica::open(moved, 9, Text::default()).unwrap();
    assert!(replica.addresses().map(|(_, address)| address).eq(["moved:1", "host:3", "host:4"]));
    assert!(replica.listed().values().eq(["host:1", "moved:3"]));
    assert_eq!(replica.group(), FIRST);
}

#[test]
fn a_damaged_snapshot_is_neither_sent_nor_restored() {
    let mut group = Group::new();
    group.at(3).is_cut_off = true;
    group.fill();
    group.ticks(2);
    group.damage_snapshot(1);
    group.at(3).is_cut_off = false;
    assert_eq!([group.read(3), group.read(1)], [(); 2].map(|()| Ok("x".repeat(60))));
    assert!(matches!(group.errors[..], [Error::Read(_)]), "{:?}", group.errors);
    group.damage_snapshot(3);
    let opened = Replica::open(settings(3, &group.at(3).disk.after_power_cut(1), FIRST), 9, Text::default());
    assert!(matches!(opened, Err(Error::Lost { .. })));
}

#[test]
fn a_member_that_has_lost_its_directory_stops_for_good() {
    let mut group = Group::new();
    *group.at(3) = Member::start(3, SimDisk::new(9), 9);
    group.at(1).replica.tick().unwrap();
    group.work(1);
    assert!(matches!(group.errors[..], [Error::Lost { .. }]), "{:?}", group.errors);
    assert!(matches!(group.at(3).work(&mut Vec::new()), Err(Error::Stopped)));
    let opened = Replica::open(settings(3, &group.at(3).disk.after_power_cut(1), FIRST), 10, Text::default());
    assert!(matches!(opened, Err(Error::Lost { .. })));
}

#[test]
fn a_slow_service_keeps_its_leader() {
    let mut group = Group::new();
    group.at(1).is_slow = true;
    let slots = Vec::from_iter((0..160).map(|_| group.begin_proposal(1, "x")));
    group.ticks(30);
    assert_eq!((slots[0].get(), slots[159].get()), (Some(&Ok(1)), None));
    assert_eq!((group.result(&slots[159]), group.at(2).replica.raft().term()), (Ok(160), 1));
}

#[test]
fn a_learner_is_promoted_only_after_its_restore_and_with_all_earlier_writes() {
    let mut group = Group::new();
    group.fill();
    group.at(4).delays_jobs = true;
    group.change(1, add(4)).unwrap();
    assert_eq!(group.change(1, Change::Promote(4)), Err(Refusal::Lagging.into()));
    group.at(4).delays_jobs = false;
    group.read(4).unwrap();
    group.ticks(2);
    group.at(4).is_cut_off = true;
    group.propose(1, "missed").unwrap();
    assert_eq!(group.change(1, Change::Promote(4)), Err(Refusal::Lagging.into()));
    group.at(4).is_cut_off = false;
    assert_eq!(group.change(1, Change::Promote(4)), Ok(()));
}

#[test]
fn a_learner_needs_one_snapshot_however_long_its_restore_takes() {
    let mut group = Group::new();
    group.fill();
    group.at(4).delays_jobs = true;
    group.change(1, add(4)).unwrap();
    group.ticks(20);
    let snapshot = |group: &mut Group| group.at(4).replica.raft().storage().snapshot_metadata().index;
    let first = snapshot(&mut group);
    (0..3).for_each(|_| group.fill());
    assert!(first > 0 && snapshot(&mut group) == first);
    group.at(4).delays_jobs = false;
    assert_eq!(group.read(4).unwrap().len(), 240);
}

#[test]
fn invalid_members_and_empty_or_foreign_directories_are_refused() {
    let (disk, plain) = (SimDisk::new(1), SimDisk::new(2));
    let open = |id, disk, members| Replica::open(settings(id, disk, members), 1, Text::default());
    for members in ["", "1", "1=", "0=a:1", "1=a", "1=a:0", "1=a:1,1=b:1", "1=a:1,2=a:1", "1=a:1 2=b:1"] {
        assert!(matches!(open(1, &disk, members), Err(Error::Settings(_))), "{members}");
    }
    let mut restart = settings(1, &disk, FIRST);
    restart.may_create = false;
    assert!(matches!(Replica::open(restart, 1, Text::default()), Err(Error::Settings(_))));
    assert_eq!(disk.changes(), 0);
    drop((open(1, &disk, FIRST).unwrap(), crate::open(&plain).unwrap()));
    assert!(matches!(open(2, &disk, FIRST), Err(Error::Settings(_))));
    assert!(matches!(crate::open(&disk), Err(Error::Foreign { .. })));
    assert!(matches!(open(1, &plain, FIRST), Err(Error::Foreign { .. })));
    assert!(open(1, &disk, FIRST).is_ok() && crate::open(&plain).is_ok());
}

proptest! {
    #![proptest_config(cases(30))]
    #[test]
    fn results_are_true_during_partitions_power_cuts_and_changes(steps in prop::collection::vec((0..40_u8, 1..=4_u64, 1..20_u64), 400)) {
        check_results(&steps);
    }
}

fn check_results(steps: &[(u8, u64, u64)]) {
    let mut group = Group::new();
    // Each request has the length of the text that was certain when it began.
    let (mut writes, mut reads) = (Vec::<(_, _, Slot<usize>)>::new(), Vec::<(_, Slot<String>)>::new());
    for (number, &(step, id, amount)) in steps.iter().enumerate() {
        let written = writes.iter().filter_map(|it| it.2.get()?.clone().ok());
        let read = reads.iter().filter_map(|it| Some(it.1.get()?.as_ref().ok()?.len()));
        let (certain, command, member) =
            (written.chain(read).max().unwrap_or(0), format!("<{number}>"), group.at(id));
        match step {
            0 => member.disk.crash_at(member.disk.changes() + amount),
            1 => member.is_cut_off = amount < 7,
            2 => member.delays_jobs = amount < 9,
            3 => drop(group.begin_change(
                id,
                [add(4), Change::Promote(4), Change::Remove(1)][amount as usize % 3].clone(),
            )),
            4..8 => group.ticks(amount / 2),
            8..12 => reads.push((certain, group.begin_read(id))),
            12..26 => writes.push((certain, command.clone(), group.begin_proposal(id, &command))),
            26 => member.is_slow = amount < 9,
            _ => group.work(id),
        }
    }
    (1..=4).for_each(|id| group.cut_power(id));
    group.ticks(100);
    let text = group.read(2).unwrap();
    assert!(group.errors.is_empty() && group.read(3).unwrap() == text, "{:?}", group.errors);
    for (certain, command, slot) in writes {
        let ends: Vec<_> = text.match_indices(&command).map(|(at, _)| at + command.len()).collect();
        match slot.get() {
            Some(Ok(end)) => assert!(ends == [*end] && *end > certain, "{command}"),
            Some(Err(Failure::Refused(_))) => assert_eq!(ends, [], "{command}"),
            Some(Err(Failure::Unknown)) | None => assert!(ends.len() <= 1, "{command}"),
        }
    }
    for (certain, slot) in reads {
        assert!(slot.get().into_iter().flatten().all(|read| read.len() >= certain && text.starts_with(read)));
    }
}

//! Tests of single decisions. The simulator runs them together, under faults.

mod origin;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stanchion_disk::{Disk as _, OpenOptions, SimDisk};

use super::*;
use crate::boot::{Identity, Layout, NewCluster};
use crate::consensus::{Leadership, LogState};
use crate::membership::{Change, Cluster, Member};

fn url(n: u64) -> String {
    format!("http://h{n}:2380")
}

fn list(members: &[u64]) -> List {
    List::new(members.iter().map(|n| (format!("m{n}"), url(*n)))).unwrap()
}

fn settings(n: u64) -> Settings {
    Settings { name: format!("m{n}"), peer_urls: vec![url(n)], may_found: true, priority: 0, max_learners: 1 }
}

fn layout() -> Layout {
    Layout::new(Path::new("/data"), None)
}

fn newcomer(n: u64, disk: &SimDisk, random: u64) -> Newcomer {
    Newcomer::open(Arc::new(disk.clone()), layout(), settings(n), random).unwrap()
}

/// Passes descriptors through their wire form.
fn answers(descriptors: impl IntoIterator<Item = Descriptor>) -> Answers {
    descriptors
        .into_iter()
        .map(|descriptor| (descriptor.peer_urls[0].clone(), Answer::from_json(&descriptor.to_json())))
        .collect()
}

fn reasons(next: Next) -> String {
    let Next::Wait(waits) = next else { panic!("{next:?}") };
    waits.iter().map(Wait::to_string).collect::<Vec<_>>().join("\n")
}

/// Lets all processes decide from the same descriptors.
fn round(all: &mut [Newcomer], list: &List, archived: Option<&str>) -> Vec<Next> {
    let answers = answers(all.iter().map(|one| one.descriptor(list)));
    all.iter_mut().map(|one| one.decide(list, &answers, archived.map(str::to_owned)).unwrap()).collect()
}

fn three() -> Vec<Newcomer> {
    (1..=3).map(|n| newcomer(n, &SimDisk::new(n), n)).collect()
}

#[test]
fn a_process_that_may_not_found_names_its_setting() {
    let (mut all, list) = (three(), list(&[1, 2, 3]));
    let joining = Settings { may_found: false, ..settings(3) };
    all[2] = Newcomer::open(Arc::new(SimDisk::new(4)), layout(), joining, 4).unwrap();
    round(&mut all, &list, None);
    assert!(reasons(round(&mut all, &list, None).remove(0)).contains("ETCD_INITIAL_CLUSTER_STATE"));
}

#[test]
fn a_founding_needs_the_agreement_of_all() {
    let (mut all, list) = (three(), list(&[1, 2, 3]));
    for _ in 0..3 {
        assert!(reasons(round(&mut all[..2], &list, None).remove(0)).starts_with("m3: it does not answer"));
    }
    assert!(reasons(round(&mut all, &list, Some("an archive")).remove(0)).ends_with("an archive"));
    assert!(
        reasons(round(&mut all, &list, None).remove(0)).ends_with("m3: an archive"),
        "from its last descriptor"
    );
    // Another process needs another agreement.
    all[2] = newcomer(3, &SimDisk::new(4), 4);
    assert!(reasons(round(&mut all, &list, None).remove(0)).contains("has not agreed"));
    let id = |next| {
        if let Next::Found(it) = next { it.identity().unwrap().cluster_id } else { panic!("{next:?}") }
    };
    let ids: Vec<u64> = round(&mut all, &list, None).into_iter().map(id).collect();
    assert_eq!(ids, [ids[0]; 3]);
}

#[test]
fn a_shorter_list_does_not_forget_the_founders_of_the_longer_one() {
    let mut all = three();
    round(&mut all, &list(&[1, 2, 3]), None);
    for _ in 0..3 {
        assert!(reasons(round(&mut all[..1], &list(&[1]), None).remove(0)).contains("may have founded"));
    }
    let last = (0..3).map(|_| round(&mut all, &list(&[1]), None).remove(0)).last();
    assert!(matches!(last, Some(Next::Found(_))), "the others have withdrawn: {last:?}");
}

#[test]
fn data_without_a_log_prevents_a_founding_and_is_set_aside_for_a_join() {
    let (disk, layout) = (SimDisk::new(1), layout());
    disk.create_dir_all(&layout.snap, 0o700).unwrap();
    disk.open(&layout.db, OpenOptions::create()).unwrap();
    let mut all = [newcomer(4, &disk, 1)];
    for _ in 0..3 {
        assert!(reasons(round(&mut all, &list(&[4]), None).remove(0)).contains("/data/member/snap has data"));
    }
    let (mut cluster, list) = (Running::new(&[1]), list(&[1, 4]));
    cluster.members.push(unstarted(all[0].ids(&list)[0], 4, true));
    let next = all[0].decide(&list, &answers([cluster.descriptor(1)]), None).unwrap();
    assert!(matches!(next, Next::Join { has_set_aside: true, .. }), "{next:?}");
    assert!(disk.exists(&layout.former.join("snap/db")).unwrap() && !disk.exists(&layout.db).unwrap());
}

#[test]
fn the_directory_of_a_log_that_is_set_aside_stays_on_its_volume() {
    use stanchion_disk::RealDisk;
    use stanchion_wal::{Options, Wal, exists};

    for name in ["volume", "link", "link/", "data/member/wal"] {
        let root = tempfile::tempdir().unwrap();
        let (volume, data) = (root.path().join("volume"), root.path().join("data"));
        let layout = Layout::new(&data, Some(&root.path().join(name)));
        std::fs::create_dir_all(volume.join("lost+found")).unwrap();
        std::fs::create_dir_all(data.join("member")).unwrap();
        if name != "volume" {
            std::os::unix::fs::symlink(&volume, root.path().join(name.trim_end_matches('/'))).unwrap();
        }
        for id in [b"1", b"2"] {
            std::fs::create_dir_all(&layout.snap).unwrap();
            std::fs::write(&layout.db, id).unwrap();
            let options = Options::default().segment_size(4096);
            let mut wal = Wal::create(Arc::new(RealDisk), &layout.wal, id, options).unwrap();
            wal.cut().unwrap();
            wal.close().unwrap();
            assert!(exists(&RealDisk, &volume).unwrap(), "{name}");

            assert!(set_aside(&RealDisk, &layout).unwrap(), "{name}");
            assert_eq!(RealDisk.list(&layout.wal).unwrap(), ["former", "lost+found"], "{name}");
            let former = stanchion_wal::verify(Arc::new(RealDisk), volume.join("former"), 0, 0).unwrap();
            assert_eq!(former.metadata, &id[..], "{name}");
            assert_eq!(std::fs::read(layout.former.join("snap/db")).unwrap(), id, "{name}");
            assert!(!layout.snap.exists() && !set_aside(&RealDisk, &layout).unwrap(), "{name}");
        }
    }
}

#[test]
fn a_newcomer_says_why_it_is_not_added() {
    let (mut cluster, long) = (Running::new(&[1, 2, 3]), list(&[1, 2, 3, 4]));
    let decide = |n, list: &List, descriptors: Vec<Descriptor>| {
        reasons(newcomer(n, &SimDisk::new(1), 1).decide(list, &answers(descriptors), None).unwrap())
    };
    assert_eq!(decide(4, &long, vec![cluster.descriptor(1)]), "m1: its list of members lacks m4");
    assert!(
        decide(3, &long, vec![cluster.descriptor(3)]).contains("another process answers at its peer URL")
    );
    let moved = List::parse("m1=http://h1:2380,m3=http://other:2380").unwrap();
    assert!(
        decide(3, &moved, vec![cluster.descriptor(1)]).contains("the member at http://h3:2380 has this name")
    );
    cluster.lagging = vec![1];
    let reason = decide(3, &long, vec![cluster.descriptor(1)]);
    assert!(reason.contains("these voters do not run: m2, m3") && reason.contains("No quorum"), "{reason}");
}

fn member(id: u64, n: u64, is_learner: bool) -> Member {
    Member { id, name: format!("m{n}"), peer_urls: vec![url(n)], is_learner, ..Member::default() }
}

fn unstarted(id: u64, n: u64, is_learner: bool) -> Member {
    Member { name: String::new(), ..member(id, n, is_learner) }
}

/// A running cluster, as the member 1 sees it.
struct Running {
    members: Vec<Member>,
    /// The list of each member that answers with a descriptor.
    lists: Vec<(u64, List)>,
    priorities: Vec<(u64, u32)>,
    lagging: Vec<u64>,
    damaged: Vec<u64>,
    disputed: Vec<u64>,
    connected: Vec<u64>,
    /// Pairs of these members that have no connection.
    cuts: Vec<[u64; 2]>,
    /// Further answers.
    others: Vec<(String, Answer)>,
    handed_over: Option<u64>,
    silent: Vec<[u64; 2]>,
    lost_by_leader: Vec<u64>,
    leadership: Leadership,
    reconciler: Reconciler,
    now: Duration,
    cluster_id: u64,
    revision: i64,
    keys: u64,
    removed: Vec<u64>,
}

impl Running {
    fn new(voters: &[u64]) -> Running {
        Running {
            members: voters.iter().map(|n| member(*n, *n, false)).collect(),
            lists: voters.iter().map(|n| (*n, list(voters))).collect(),
            priorities: Vec::new(),
            lagging: Vec::new(),
            damaged: Vec::new(),
            disputed: Vec::new(),
            connected: Vec::new(),
            cuts: Vec::new(),
            handed_over: None,
            silent: Vec::new(),
            lost_by_leader: Vec::new(),
            others: Vec::new(),
            leadership: Leadership { leader: 1, term: 2, ..Leadership::default() },
            reconciler: Reconciler::new(settings(1)),
            now: Duration::ZERO,
            cluster_id: 7,
            revision: 10,
            keys: 9,
            removed: Vec::new(),
        }
    }

    fn give(&mut self, members: &[u64], list: &List) {
        self.lists.retain(|(n, _)| !members.contains(n));
        self.lists.extend(members.iter().map(|n| (*n, list.clone())));
    }

    fn silence(&mut self, n: u64) {
        self.lists.retain(|(other, _)| *other != n);
    }

    fn start_empty(&mut self, n: u64) -> u64 {
        self.silence(n);
        let (process, list) = (newcomer(n, &SimDisk::new(1), 1), list(&[n]));
        self.others.push((url(n), Answer::Descriptor(Box::new(process.descriptor(&list)))));
        process.ids(&list)[0]
    }

    fn view(&self, member_id: u64) -> View {
        let is_cut =
            |other| self.cuts.iter().any(|cut| [[member_id, other], [other, member_id]].contains(cut));
        View {
            identity: Identity { member_id, cluster_id: self.cluster_id },
            cluster: Cluster::new(self.members.clone(), self.removed.clone()),
            leadership: self.leadership,
            is_current: !self.lagging.contains(&member_id),
            is_damaged: self.damaged.contains(&member_id),
            is_disputed: self.disputed.contains(&member_id),
            is_unfit_to_lead: false,
            suspends_priorities: self.handed_over == Some(member_id),
            connected: self.connected.iter().copied().filter(|other| !is_cut(*other)).collect(),
            silent: self.silent.iter().filter(|[from, _]| *from == member_id).map(|[_, to]| *to).collect(),
            lost_by_leader: self.lost_by_leader.clone(),
            revision: self.revision,
            keys: self.keys.min(self.revision.cast_unsigned() - 1),
            in_use: 20_000,
        }
    }

    fn list(&self, n: u64) -> Option<&List> {
        self.lists.iter().find(|(other, _)| *other == n).map(|(_, list)| list)
    }

    fn descriptor(&self, n: u64) -> Descriptor {
        let priority = self.priorities.iter().find(|(other, _)| *other == n).map_or(0, |(_, it)| *it);
        let mut reconciler = Reconciler::new(Settings { priority, ..settings(n) });
        reconciler.current_rounds = STEADY_ROUNDS;
        reconciler.descriptor(&self.view(n), self.list(n))
    }

    /// Runs one round per second until there is a step. Returns it with the number of seconds.
    fn run(&mut self, seconds: u64) -> Option<(Step, u64)> {
        let descriptors = self.lists.iter().filter(|(n, _)| *n != 1);
        let descriptors =
            descriptors.map(|(n, _)| (url(*n), Answer::Descriptor(Box::new(self.descriptor(*n)))));
        let (answers, list) = (descriptors.chain(self.others.clone()).collect(), self.list(1).cloned());
        (0..=seconds).find_map(|second| {
            self.now += Duration::from_secs(1);
            Some((self.reconciler.decide(self.now, &self.view(1), list.as_ref(), &answers)?, second))
        })
    }

    fn change(&mut self) -> Change {
        match self.run(60) {
            Some((Step::Change { change, .. }, _)) => change,
            other => panic!("{other:?}, {:?}", self.reconciler.waits()),
        }
    }

    fn waits(&mut self) -> String {
        assert_eq!(self.run(60), None);
        reasons(Next::Wait(self.reconciler.waits().to_vec()))
    }
}

#[test]
fn only_an_empty_process_at_its_url_ends_a_listed_member() {
    let mut cluster = Running::new(&[1, 2, 3]);
    cluster.silence(3);
    assert_eq!(cluster.waits(), "");
    let stranger = newcomer(2, &SimDisk::new(1), 1).descriptor(&list(&[2]));
    cluster.others = vec![(url(3), Answer::Descriptor(Box::new(stranger)))];
    assert_eq!(cluster.waits(), "", "an outdated DNS record");
    let id = cluster.start_empty(3);
    cluster.connected = vec![3];
    assert!(cluster.waits().starts_with("m3: it is refused"), "two processes share one URL");
    cluster.connected.clear();
    assert_eq!(cluster.change(), Change::Remove(3));
    cluster.members.pop();
    assert_eq!(cluster.change(), Change::Add(Member { name: String::new(), ..member(id, 3, true) }));
}

#[test]
fn most_lists_decide_about_an_addition_and_a_learner_must_be_steady() {
    let (mut cluster, long) = (Running::new(&[1, 2, 3]), list(&[1, 2, 3, 4, 5]));
    cluster.start_empty(4);
    assert_eq!(cluster.waits(), "");
    cluster.give(&[1], &long);
    assert!(cluster.waits().starts_with("m4: it is missing in the list of m2, m3\nm5: it is no member yet"));
    cluster.give(&[2, 5], &long);
    (cluster.lagging, cluster.members) = (vec![5], [cluster.members, vec![member(5, 5, true)]].concat());
    assert!(cluster.waits().starts_with("m4: it joins after the learner m5\nm5: it is a learner"));
    cluster.lagging.clear();
    assert!(matches!(cluster.run(60), Some((Step::Change { change: Change::Promote(5), .. }, 3))));
}

#[test]
fn a_silent_learner_loses_its_place_only_to_a_waiting_process() {
    let mut cluster = Running::new(&[1, 2, 3]);
    cluster.give(&[1, 2, 3], &list(&[1, 2, 3, 4, 5]));
    cluster.members.push(member(4, 4, true));
    assert!(cluster.waits().starts_with("m4: it is a learner, and it does not answer"));
    cluster.start_empty(5);
    cluster.connected = vec![4];
    assert!(cluster.waits().ends_with("m5: it joins after the learner m4"));
    cluster.connected.clear();
    let step = cluster.run(60);
    assert!(
        matches!(&step, Some((Step::Change { change: Change::Remove(4), name, .. }, 10)) if name == "m4"),
        "{step:?}"
    );
}

#[test]
fn a_process_that_fails_at_each_start_gets_its_ids_ever_more_slowly() {
    for (removed, seconds) in [(0, 0), (200, 20)] {
        let mut cluster = Running::new(&[1, 2, 3]);
        cluster.give(&[1, 2, 3], &list(&[1, 2, 3, 4]));
        cluster.members.push(unstarted(4, 4, true));
        cluster.removed = (100..100 + removed).collect();
        cluster.start_empty(4);
        assert!(
            matches!(cluster.run(60), Some((Step::Change { change: Change::Remove(4), .. }, it)) if it == seconds)
        );
    }
}

#[test]
fn a_stored_url_that_leads_to_another_member_is_reported() {
    let (mut cluster, stored) = (Running::new(&[1, 2, 3]), "http://localhost:2380".to_owned());
    cluster.members[1].peer_urls = vec![stored.clone()];
    cluster.others = vec![(stored.clone(), Answer::Descriptor(Box::new(cluster.descriptor(2))))];
    assert_eq!(cluster.waits(), "", "another spelling of its host");
    cluster.others = vec![(stored, Answer::Descriptor(Box::new(cluster.descriptor(1))))];
    assert!(cluster.waits().ends_with("member update 2 --peer-urls=http://h2:2380'"));
}

#[test]
fn a_member_moves_only_after_its_old_process_has_ended() {
    let mut cluster = Running::new(&[1, 2, 3]);
    let moved = List::parse("m1=http://h1:2380,m2=http://h2:2380,m3=http://new:2380").unwrap();
    cluster.give(&[1, 2], &moved);
    let descriptor = newcomer(3, &SimDisk::new(1), 1).descriptor(&moved);
    cluster.others.push(("http://new:2380".to_owned(), Answer::Descriptor(Box::new(descriptor))));
    assert!(cluster.waits().starts_with("m3: it is refused: the running member 3 has this name"));
    cluster.silence(3);
    assert!(matches!(cluster.change(), Change::Add(_)), "the old member stays until the new one is current");
}

#[test]
fn a_moved_member_loses_its_old_id_before_it_votes_although_others_have_not_moved() {
    let mut cluster = Running::new(&[1, 2, 3]);
    let moved = List::parse("m1=http://h1:2380,m2=http://h5:2380,m3=http://h4:2380").unwrap();
    cluster.give(&[1, 2], &moved);
    cluster.silence(3);
    cluster.members.push(Member { name: "m3".to_owned(), ..member(4, 4, true) });
    let mut successor = Reconciler::new(settings(3));
    successor.current_rounds = STEADY_ROUNDS;
    let descriptor = successor.descriptor(&cluster.view(4), Some(&moved));
    cluster.others = vec![(url(4), Answer::Descriptor(Box::new(descriptor)))];
    assert_eq!(cluster.change(), Change::Remove(3));
    cluster.connected = vec![3];
    assert_eq!(cluster.change(), Change::Promote(4), "the old one runs again");
    cluster.connected.clear();
    cluster.silence(2);
    assert_eq!(cluster.change(), Change::Promote(4), "one list removes no voter");
}

#[test]
fn a_removal_needs_all_that_remain_and_begins_with_members_that_are_down() {
    let (mut cluster, short) = (Running::new(&[1, 2, 3, 4, 5]), list(&[1, 2, 3]));
    cluster.give(&[1], &list(&[1]));
    assert!(cluster.waits().ends_with("when a majority of the voters has the same list"));
    cluster.give(&[1, 2], &short);
    assert!(cluster.waits().ends_with("when m3 has the same list"));
    cluster.give(&[3], &short);
    cluster.lagging = vec![2];
    assert!(cluster.waits().ends_with("when m2 has been current for some seconds"));
    cluster.lagging.clear();
    cluster.silence(5);
    assert_eq!(cluster.change(), Change::Remove(5));
    cluster.members.pop();
    cluster.leadership.leader = 4;
    assert!(matches!(cluster.run(60), Some((Step::Transfer { to: 1..=3, .. }, _))));
}

#[test]
fn a_running_voter_stays_while_one_that_remains_is_damaged() {
    let mut cluster = Running::new(&[1, 2, 3]);
    cluster.give(&[1, 2], &list(&[1]));
    cluster.damaged = vec![1];
    cluster.silence(3);
    assert_eq!(cluster.change(), Change::Remove(3));
    cluster.members.pop();
    assert!(cluster.waits().contains("is removed when m1 is sound"));
    cluster.damaged = vec![2];
    assert_eq!(cluster.change(), Change::Remove(2));
}

#[test]
fn a_stopped_voter_stays_during_a_dispute() {
    let mut cluster = Running::new(&[1, 2, 3]);
    cluster.give(&[1, 2], &list(&[1, 2]));
    cluster.disputed = vec![2];
    cluster.silence(3);
    assert!(cluster.waits().contains("member remove 3"));
    cluster.disputed.clear();
    assert_eq!(cluster.change(), Change::Remove(3));
}

#[test]
fn leadership_moves_to_the_highest_priority_and_each_failure_doubles_the_pause() {
    let mut cluster = Running::new(&[1, 2, 3]);
    cluster.priorities = vec![(2, 5), (3, 10)];
    let transfer = |cluster: &mut Running| match cluster.run(1000) {
        Some((Step::Transfer { to, .. }, seconds)) => (to, seconds),
        other => panic!("{other:?}"),
    };
    assert_eq!(transfer(&mut cluster), (3, 3));
    cluster.priorities.remove(0);
    for pause in [10, 20, 40, 80, 160, 300, 300] {
        cluster.leadership.term += 2;
        assert_eq!(transfer(&mut cluster), (3, pause));
    }
    cluster.lagging = vec![3];
    assert_eq!(cluster.run(1000), None);
    cluster.lagging.clear();
    assert_eq!(transfer(&mut cluster), (3, 3), "old failures are forgotten");
}

#[test]
fn no_priority_undoes_a_handover() {
    let mut cluster = Running::new(&[1, 2, 3]);
    (cluster.priorities, cluster.handed_over) = (vec![(3, 5)], Some(2));
    assert!(cluster.waits().starts_with("m3: its priority rests, because m2"));
    cluster.handed_over = None;
    assert!(matches!(cluster.run(0), Some((Step::Transfer { to: 3, .. }, _))));
}

#[test]
fn a_priority_cuts_off_no_voter() {
    let mut cluster = Running::new(&[1, 2, 3]);
    (cluster.priorities, cluster.connected, cluster.cuts) = (vec![(3, 10)], vec![1, 2, 3], vec![[2, 3]]);
    assert_eq!(cluster.waits(), "m3: it leads when it reaches m2");
    (cluster.cuts, cluster.silent) = (Vec::new(), vec![[3, 2]]);
    assert_eq!(cluster.waits(), "m3: it leads when it reaches m2", "the link loses large packets");
    cluster.cuts = vec![[2, 3], [1, 2]];
    assert!(matches!(cluster.run(0), Some((Step::Transfer { to: 3, .. }, _))), "m2 has no leader to lose");

    let mut cluster = Running::new(&[1, 2, 3, 4, 5]);
    (cluster.connected, cluster.cuts) = ((1..=5).collect(), vec![[4, 5]]);
    cluster.priorities = vec![(2, 5), (5, 10)];
    assert!(matches!(cluster.run(60), Some((Step::Transfer { to: 2, .. }, _))), "the next priority");
}

#[test]
fn a_follower_acts_for_a_leader_that_runs_etcd() {
    let mut cluster = Running::new(&[1, 2, 3]);
    cluster.reconciler = Reconciler::new(Settings { priority: 1, ..settings(1) });
    cluster.leadership.leader = 2;
    assert_eq!(cluster.run(60), None, "a leader with a descriptor decides by itself");
    cluster.silence(2);
    cluster.others.push((url(2), Answer::Plain));
    cluster.connected = vec![2];
    assert_eq!(cluster.run(60), None, "m3 may reach only the leader");
    cluster.lost_by_leader = vec![3];
    assert!(matches!(cluster.run(60), Some((Step::Transfer { to: 1, .. }, _))), "m3 has no leader to lose");
    (cluster.connected, cluster.lost_by_leader) = (vec![2, 3], Vec::new());
    assert!(matches!(cluster.run(60), Some((Step::Transfer { to: 1, .. }, _))));
    cluster.connected.clear();
    cluster.start_empty(3);
    assert_eq!(cluster.change(), Change::Remove(3));
}

#[test]
fn only_a_member_with_a_quorum_proves_a_removal() {
    let mut old = Running::new(&[3, 4, 5]);
    old.removed = vec![1, 2];
    for is_current in [false, true] {
        old.lagging = if is_current { vec![] } else { vec![3] };
        let mut restored = Running::new(&[1, 2, 3]);
        restored.silence(3);
        restored.others.push((url(3), Answer::Descriptor(Box::new(old.descriptor(3)))));
        match is_current {
            false => assert!(
                restored.waits().contains("its data lists m1 as removed") && restored.reconciler.yields()
            ),
            true => assert_eq!(restored.run(0), Some((Step::Leave, 0))),
        }
        let mut etcd: Answers = [(url(3), Answer::Plain)].into_iter().collect();
        etcd.add_membership(url(3), Membership { cluster_id: 7, members: old.view(3).cluster, is_current });
        let step = restored.reconciler.decide(restored.now, &restored.view(1), None, &etcd);
        assert_eq!(step, is_current.then_some(Step::Leave));
        restored.others.clear();
        assert!(
            restored.run(60).is_none() && restored.reconciler.yields() != is_current,
            "silence decides nothing"
        );
    }
}

//! Tests of disks that go back in time or come late, and of second clusters.

use super::*;

fn answer(n: u64, descriptor: Descriptor) -> (String, Answer) {
    (url(n), Answer::from_json(&descriptor.to_json()))
}

/// Lets three processes agree. Returns the disk of the third one, the process, and their cluster as the first one runs it.
fn agreed() -> (SimDisk, Newcomer, Running) {
    let (disk, mut all, list) = (SimDisk::new(3), three(), list(&[1, 2, 3]));
    all[2] = newcomer(3, &disk, 3);
    round(&mut all, &list, None);
    let Next::Found(founding) = round(&mut all, &list, None).remove(0) else { panic!("no agreement") };
    let mut cluster = Running::new(&[1, 2, 3]);
    cluster.cluster_id = NewCluster::identity(&founding).unwrap().cluster_id;
    (disk, all.remove(2), cluster)
}

#[test]
fn an_agreement_on_the_disk_counts_only_while_no_founder_has_had_a_leader() {
    let ((disk, mut process, mut cluster), list) = (agreed(), list(&[1, 2, 3]));
    let founds = |process: &mut Newcomer, cluster: &Running, answering: &[u64]| {
        let answers = answers(answering.iter().map(|n| cluster.descriptor(*n)));
        matches!(process.decide(&list, &answers, None).unwrap(), Next::Found(_))
    };
    assert!(founds(&mut process, &cluster, &[1]), "this process knows that it has not used the id");
    let mut restarted = newcomer(3, &disk, 9);
    assert!(!founds(&mut restarted, &cluster, &[1, 2]));
    assert_eq!(restarted.ids(&list).len(), 1, "the cluster may replace the id");

    let mut restarted = newcomer(3, &disk, 9);
    cluster.lagging = vec![1, 2];
    assert!(!founds(&mut restarted, &cluster, &[1, 2]));
    cluster.leadership.log = LogState::Founding;
    assert!(!founds(&mut restarted, &cluster, &[1]), "the other two may have committed entries");
    assert!(founds(&mut restarted, &cluster, &[1, 2]));
}

#[test]
fn the_file_of_agreements_has_the_format_of_the_first_release() {
    const RELEASED: &str = r#"{"number":9449773173124024268,"foundings":[{"token":"f190855efac0da548d45d2995d8bd98f","members":[["m1",["http://127.0.0.1:27338"]],["m2",["http://127.0.0.1:27580"]]],"name":"m1"}]}"#;
    let (disk, path, list) = (SimDisk::new(1), layout().agreements, list(&[1, 2]));
    let write = |text: &str| crate::small_file::write(&disk, &path, text.as_bytes()).unwrap();
    let read = || String::from_utf8(disk.read(&path).unwrap()).unwrap();
    let own = newcomer(1, &disk, 5).ids(&list);
    assert_eq!(read(), format!(r#"{{"number":{},"foundings":[]}}"#, !5u64));
    assert_ne!(newcomer(1, &disk, !5).ids(&list), own, "the stored number gives another id");

    write(RELEASED);
    let founder = crate::membership::bootstrap_member_id(
        &["http://127.0.0.1:27338".to_owned()],
        "f190855efac0da548d45d2995d8bd98f",
    );
    let process = newcomer(1, &disk, 5);
    assert_eq!(process.ids(&list), [founder, own[0]]);
    assert!(process.urls(&list).contains("http://127.0.0.1:27580"));
    assert_eq!(read(), RELEASED, "the process has written all fields again");
}

#[test]
fn no_process_takes_an_id_that_has_started() {
    let (disk, mut cluster, list) = (SimDisk::new(1), Running::new(&[1, 2]), list(&[1, 2, 3]));
    let mut first = newcomer(3, &disk, 1);
    let id = first.ids(&list)[0];
    let joins = |process: &mut Newcomer, cluster: &Running| {
        matches!(process.decide(&list, &answers([cluster.descriptor(1)]), None).unwrap(), Next::Join { .. })
    };
    cluster.members.push(unstarted(id, 3, true));
    assert!(joins(&mut first, &cluster));
    assert!(!joins(&mut newcomer(3, &disk, 2), &cluster), "the member that answers may lag");
    cluster.members[2] = member(id, 3, false);
    assert!(!joins(&mut first, &cluster) && first.ids(&list) != [id]);
}

#[test]
fn a_waiting_process_starts_from_a_log_that_appears() {
    let (disk, list) = (SimDisk::new(1), list(&[1, 2]));
    let mut all = [newcomer(1, &disk, 1)];
    assert!(matches!(round(&mut all, &list, None)[..], [Next::Wait(_)]));
    disk.create_dir_all(&layout().member, 0o700).unwrap();
    let options = stanchion_wal::Options::default().segment_size(4096);
    stanchion_wal::Wal::create(Arc::new(disk), &layout().wal, b"", options).unwrap();
    assert!(matches!(round(&mut all, &list, None)[..], [Next::Open(_)]));
    assert!(matches!(all[0].decide_without_list(String::new()), Ok(Next::Open(_))));
}

#[test]
fn a_call_of_a_cluster_forbids_a_founding_and_its_list_decides_about_a_move() {
    let (mut all, mut cluster, new) = ([newcomer(4, &SimDisk::new(1), 1)], Running::new(&[1]), list(&[4]));
    all[0].handle_call(vec![url(1)]);
    assert!(all[0].urls(&new).contains(&url(1)));
    for _ in 0..3 {
        assert!(
            reasons(round(&mut all, &new, None).remove(0)).contains("calls it"),
            "silence proves nothing"
        );
    }
    cluster.members.push(unstarted(all[0].ids(&new)[0], 4, true));
    let mut decide = |descriptor| all[0].decide(&new, &answers([descriptor]), None).unwrap();
    assert!(reasons(decide(cluster.descriptor(1))).contains("give both the same list"));
    cluster.give(&[1], &new);
    assert!(matches!(decide(cluster.descriptor(1)), Next::Join { .. }));
    let emptied = newcomer(1, &SimDisk::new(1), 1).descriptor(&new);
    assert!(reasons(decide(emptied)).contains("has not agreed"));
}

#[test]
fn an_only_member_calls_the_new_machine_that_has_its_name() {
    let (mut cluster, moved) = (Running::new(&[1]), List::parse("m1=http://h4:2380").unwrap());
    assert!(cluster.reconciler.urls(&cluster.view(1), cluster.list(1)).is_empty());
    cluster.give(&[1], &moved);
    assert!(cluster.reconciler.urls(&cluster.view(1), cluster.list(1)).contains(&url(4)));
    cluster.others = vec![answer(4, cluster.descriptor(1))];
    assert_eq!(cluster.waits(), "", "the list has another host name for the same machine");
    let mut foreign = Running::new(&[1]);
    foreign.give(&[1], &moved);
    (foreign.cluster_id, foreign.revision) = (8, 99);
    cluster.others = vec![answer(4, foreign.descriptor(1))];
    assert!(cluster.run(0).is_none() && !cluster.reconciler.yields(), "the list of another cluster");

    let mut process = newcomer(1, &SimDisk::new(1), 1);
    cluster.others = vec![answer(4, process.descriptor(&moved))];
    assert!(cluster.waits().contains("another name"));
    process.handle_call(vec![url(1)]);
    let shown = cluster.reconciler.descriptor(&cluster.view(1), cluster.list(1));
    let answers: Answers = [answer(1, shown), answer(4, process.descriptor(&moved))].into_iter().collect();
    assert!(reasons(process.decide(&moved, &answers, None).unwrap()).contains("another name"));
}

#[test]
fn next_to_etcd_a_process_takes_the_unstarted_id_at_its_url() {
    let taken = |third: Member, answering: &[(u64, bool)]| {
        let members = Cluster::new([member(1, 1, false), member(2, 2, false), third], []);
        let mut answers: Answers = answering.iter().map(|(n, _)| (url(*n), Answer::Plain)).collect();
        for &(n, is_current) in answering {
            answers
                .add_membership(url(n), Membership { cluster_id: 7, members: members.clone(), is_current });
        }
        match newcomer(3, &SimDisk::new(1), 1).decide(&list(&[1, 2, 3]), &answers, None).unwrap() {
            Next::Join { identity, .. } => Some(identity.member_id),
            _ => None,
        }
    };
    assert_eq!(taken(unstarted(9, 3, false), &[(1, true)]), Some(9));
    assert_eq!(taken(unstarted(9, 3, false), &[(1, false), (2, false)]), Some(9));
    assert_eq!(taken(unstarted(9, 3, false), &[(1, false)]), None);
    assert_eq!(taken(member(9, 3, false), &[(1, true), (2, true)]), None);
    assert_eq!(taken(unstarted(9, 4, true), &[(1, true)]), None);
}

/// Member 1 alone, and a cluster of three on the machines of the same list.
fn two_sides(cluster_id: u64) -> (Running, Running) {
    let (mut alone, mut three) = (Running::new(&[1]), Running::new(&[1, 2, 3]));
    alone.give(&[1], &list(&[1, 2, 3]));
    three.cluster_id = cluster_id;
    (alone, three)
}

/// Runs a round of member 1 in which these members of another side answer.
fn meet(own: &mut Running, other: &Running, answering: &[u64]) -> Option<Step> {
    own.others = answering.iter().map(|n| answer(*n, other.descriptor(*n))).collect();
    own.run(0).map(|(step, _)| step)
}

#[test]
fn the_smaller_cluster_yields_unless_the_larger_one_is_empty_or_has_no_quorum() {
    for (revision, lagging, yields) in [(6, vec![], true), (1, vec![], false), (6, vec![2], false)] {
        let (mut alone, mut three) = two_sides(8);
        (three.revision, three.lagging) = (revision, lagging);
        assert!(alone.reconciler.delays_start());
        assert_eq!((meet(&mut alone, &three, &[2]), alone.reconciler.yields()), (None, yields));
        assert!(!alone.reconciler.delays_start());
        assert_eq!((meet(&mut alone, &three, &[]), alone.reconciler.yields()), (None, yields), "silence");
        alone.start_empty(2);
        assert!(matches!(alone.change(), Change::Add(_)) && !alone.reconciler.yields());
    }
    for (revision, yields) in [(6, false), (1, true)] {
        let (mut three, mut alone) = (Running::new(&[1, 2, 3]), Running::new(&[3]));
        (three.revision, alone.cluster_id) = (revision, 8);
        assert!(three.reconciler.delays_start(), "the machine of a member may run another cluster");
        meet(&mut three, &alone, &[3]);
        assert!(!three.reconciler.yields(), "a cluster with a list of its own stops no other");
        alone.give(&[3], &list(&[1, 2, 3]));
        assert_eq!((meet(&mut three, &alone, &[3]), three.reconciler.yields()), (None, yields));
    }
}

#[test]
fn a_larger_cluster_yields_only_with_far_fewer_writes_and_keys() {
    for (small, large, large_yields) in [
        ((900, 200), (4, 3), true),       // It has had a few writes since its founding.
        ((2, 0), (1, 0), true),           // It has had none.
        ((900, 200), (800, 3), false),    // Its clients have deleted keys.
        ((9000, 200), (900, 210), false), // One member was restored with a higher revision.
        ((4, 3), (900, 200), false),
    ] {
        let (mut alone, mut three) = (Running::new(&[3]), Running::new(&[1, 2, 3]));
        alone.give(&[3], &list(&[1, 2, 3]));
        ((alone.revision, alone.keys), (three.revision, three.keys), alone.cluster_id) = (small, large, 8);
        meet(&mut three, &alone, &[3]);
        let mut other = Reconciler::new(settings(3));
        other.decide(Duration::ZERO, &alone.view(3), alone.list(3), &answers([three.descriptor(1)]));
        assert_eq!(
            (three.reconciler.yields(), other.yields()),
            (large_yields, !large_yields),
            "{small:?} {large:?}"
        );
    }
}

#[test]
fn deletions_on_the_serving_side_do_not_swap_the_sides() {
    let (mut alone, mut three) = (Running::new(&[3]), Running::new(&[1, 2, 3]));
    alone.give(&[3], &list(&[1, 2, 3]));
    (alone.revision, alone.keys, alone.cluster_id) = (100, 21, 8);
    let (mut small, mut large) = (Reconciler::new(settings(3)), Reconciler::new(settings(1)));
    for (revision, keys) in [(13, 12), (17, 8), (18, 7)] {
        (three.revision, three.keys) = (revision, keys);
        let shown = large.descriptor(&three.view(1), three.list(1));
        small.decide(Duration::ZERO, &alone.view(3), alone.list(3), &answers([shown]));
        let shown = small.descriptor(&alone.view(3), alone.list(3));
        large.decide(Duration::ZERO, &three.view(1), three.list(1), &answers([shown]));
        assert_eq!((small.yields(), large.yields()), (true, false), "{keys} keys");
    }
}

#[test]
fn two_clusters_with_the_same_names_are_told_apart() {
    let (mut empty, other) = (Running::new(&[1, 2, 3]), Running::new(&[1, 2, 3]));
    (empty.cluster_id, empty.revision) = (8, 1);
    meet(&mut empty, &other, &[3]);
    let waits = empty.waits();
    assert!(
        waits.contains("that of m3 has 9 keys in 20 kB at revision 10; that of m1 has never had a key"),
        "{waits}"
    );
}

#[test]
fn the_printed_command_gets_a_client_url_that_is_published_later() {
    let (mut restored, mut other) = (Running::new(&[1, 2, 3]), Running::new(&[1, 2, 3]));
    (other.cluster_id, other.lagging) = (8, vec![3]);
    meet(&mut restored, &other, &[3]);
    assert!(restored.waits().contains("--endpoints=URL "));
    restored.members[0].client_urls = vec!["http://h1:2379".to_owned()];
    assert!(restored.waits().contains("--endpoints=http://h1:2379 "));
}

#[test]
fn the_printed_command_makes_the_other_cluster_join() {
    let (mut kept, mut other) = (Running::new(&[1]), Running::new(&[2]));
    kept.give(&[1], &list(&[1, 2]));
    other.give(&[2], &list(&[1, 2]));
    (other.cluster_id, other.revision) = (8, 1);
    meet(&mut kept, &other, &[2]);
    let waits = kept.waits();
    assert!(
        waits.contains("that of m2 has never had a key; that of m1 has 9 keys in 20 kB at revision 10."),
        "{waits}"
    );
    let side =
        u64::from_str_radix(waits.split("remove ").nth(1).unwrap().split('\'').next().unwrap(), 16).unwrap();
    let decide = |kept: &Running| {
        let answers = answers([kept.reconciler.descriptor(&kept.view(1), kept.list(1))]);
        Reconciler::new(settings(2)).decide(Duration::ZERO, &other.view(2), other.list(2), &answers)
    };
    assert!(!kept.reconciler.remove_second_cluster(2) && decide(&kept).is_none());
    assert!(kept.reconciler.remove_second_cluster(side));
    assert_eq!(decide(&kept), Some(Step::Rejoin));
    meet(&mut kept, &other, &[]);
    assert_eq!(decide(&kept), Some(Step::Rejoin), "the order outlasts the silence of the other cluster");
    kept.start_empty(2);
    kept.change();
    assert_eq!(decide(&kept), None);
}

#[test]
fn a_member_that_has_gone_back_to_its_time_alone_leaves_when_a_majority_of_the_others_runs() {
    let (mut alone, mut three) = two_sides(7);
    assert_eq!(
        (meet(&mut alone, &three, &[2, 3]), alone.reconciler.yields()),
        (None, false),
        "they may be new"
    );
    assert!(alone.reconciler.delays_start());
    three.lagging = vec![2];
    for _ in 0..3 {
        assert_eq!((meet(&mut alone, &three, &[2]), alone.reconciler.yields()), (None, true));
    }
    assert!(alone.waits().contains("--force-new-cluster"), "the other side cannot take a command");
    three.lagging.clear();
    assert_eq!(meet(&mut alone, &three, &[2]), None);
    assert!(!alone.waits().contains("--force-new-cluster"));
    three.lagging = vec![2, 3];
    assert_eq!(meet(&mut alone, &three, &[2, 3]), Some(Step::Rejoin));

    let mut unaware = Running::new(&[1]);
    unaware.leadership.log = LogState::Forked;
    assert!(unaware.waits().contains("its disk has gone back") && unaware.reconciler.yields());
}

#[test]
fn a_copy_of_the_only_member_yields_unless_it_has_later_writes() {
    for (revision, yields) in [(10, true), (11, false)] {
        let (mut original, both) = (Running::new(&[1]), list(&[1, 2]));
        original.give(&[1], &both);
        let (mut copy, view) = (Reconciler::new(settings(2)), View { revision, ..original.view(1) });
        copy.decide(Duration::ZERO, &view, Some(&both), &answers([original.descriptor(1)]));
        assert_eq!(copy.yields(), yields);
        assert!(copy.waits().iter().any(|wait| wait.is_for_second_cluster));
        copy.decide(Duration::ZERO, &view, Some(&both), &Answers::default());
        assert_eq!(copy.yields(), yields, "silence");

        original.others = vec![answer(2, copy.descriptor(&view, Some(&both)))];
        assert!(original.waits().starts_with("m2: several processes run on copies"));
        assert!(!original.reconciler.yields());

        let emptied = newcomer(1, &SimDisk::new(1), 1).descriptor(&both);
        copy.decide(Duration::ZERO, &view, Some(&both), &answers([emptied]));
        assert!(!copy.yields());
    }
}

#[test]
fn the_only_member_adds_nobody_while_a_copy_answers() {
    let (mut original, all) = (Running::new(&[1]), list(&[1, 2, 3]));
    original.give(&[1], &all);
    let id = original.start_empty(3);
    let copy = Reconciler::new(settings(2)).descriptor(&original.view(1), Some(&all));
    original.others.push(answer(2, copy));
    assert!(original.waits().starts_with("m2: several processes run on copies"));
    original.others.pop();
    assert_eq!(original.change(), Change::Add(unstarted(id, 3, true)));
}

#[test]
fn a_clone_adds_nobody_while_its_stored_url_leads_to_the_original() {
    let mut clone = Running::new(&[1]);
    clone.members[0].peer_urls = vec![url(9)];
    assert!(clone.reconciler.urls(&clone.view(1), clone.list(1)).is_empty());
    clone.give(&[1], &list(&[1, 2]));
    assert!(clone.reconciler.urls(&clone.view(1), clone.list(1)).contains(&url(9)));
    let id = clone.start_empty(2);

    let original = Reconciler::new(settings(9)).descriptor(&clone.view(1), Some(&list(&[9])));
    let successor = Running { removed: vec![1], ..Running::new(&[9]) }.descriptor(9);
    for other in [answer(9, original), answer(9, successor), (url(9), Answer::Plain)] {
        clone.others.push(other);
        assert!(clone.waits().ends_with("member update 1 --peer-urls=http://h1:2380'"));
        assert!(!clone.reconciler.yields());
        clone.others.pop();
    }
    let itself = answer(9, clone.descriptor(1));
    for other in [itself, (url(9), Answer::Silent("refused".to_owned()))] {
        clone.others.push(other);
        assert_eq!(clone.change(), Change::Add(unstarted(id, 2, true)));
        clone.others.pop();
    }
}

#[test]
fn a_process_says_how_to_start_a_voter_whose_addition_has_ended_the_quorum() {
    let advises = |added: Member| {
        let mut cluster = Running { lagging: vec![1], ..Running::new(&[1]) };
        cluster.members.push(added);
        let answers = answers([cluster.descriptor(1)]);
        let next = newcomer(2, &SimDisk::new(1), 1).decide(&list(&[1, 2]), &answers, None).unwrap();
        reasons(next).contains("--auto-join=false")
    };
    assert!(advises(unstarted(9, 2, false)));
    assert!(!advises(member(9, 2, false)));
    assert!(!advises(unstarted(9, 3, false)));
}

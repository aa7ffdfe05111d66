//! Integration tests: reproducibility of a run, a fixed set of seeds, and regression seeds.

use std::process::Command;

use stanchion_sim::run::run;
use stanchion_sim::{Fault, Outcome, Scenario, replay};

/// Seeds that detected bugs in other crates, with a description of each bug. The scenario of a seed has
/// changed since some were found, so they may no longer trigger the bug. Each bug also has a test in its own
/// crate.
const REGRESSIONS: [(u64, &str); 11] = [
    (63, "a mark was made whose entry no hard state in the log called committed, so it did not count"),
    (
        79,
        "a log was called damaged for entries that were overwritten from below the snapshot it was opened at",
    ),
    (673, "the first entry that a release kept could not be overwritten, although it was not committed"),
    (355, "a snapshot was acknowledged before the hard state that makes its mark count was durable"),
    (167, "a release was refused as old, and the member stopped, when another one had come as far before it"),
    (
        1_795_290_834_332_001_085,
        "several databases waited to be installed, and a release removed one of them by count",
    ),
    (
        1_795_290_575_175_036_675,
        "a release wrote its mark behind that of a leader's snapshot which had overtaken it, and the log ended there",
    ),
    (
        1_795_290_575_175_025_544,
        "a bit turned over in the log's last record, which then passed for a torn end",
    ),
    (
        1_795_290_834_332_008_243,
        "etcd's trap, no bug: who was promoted, has the longest log and does not know it bars the others",
    ),
    (1_795_290_575_175_039_697, "the same without pre-vote"),
    (
        1_795_329_888_216_008_266,
        "a mark whose snapshot was never taken up counted once the entries themselves had been committed",
    ),
];

fn passes(scenario: &Scenario) -> u64 {
    let run = run(scenario, false);
    assert!(!matches!(run.outcome, Outcome::Failed(_)), "{}", run.story);
    run.hash
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in [1, 2, 3, 14, 23] {
        let scenario = Scenario::of_seed(seed, 3000);
        assert_eq!(passes(&scenario), passes(&scenario), "seed {seed}");
    }
    assert_ne!(passes(&Scenario::of_seed(1, 1000)), passes(&Scenario::of_seed(2, 1000)));
}

#[test]
fn a_fixed_set_of_seeds_passes() {
    for seed in 1000..1030 {
        passes(&Scenario::of_seed(seed, 4000));
    }
}

#[test]
fn clusters_with_auto_join_become_whole() {
    let mut whole = 0;
    for seed in 1..=20 {
        let run = run(&Scenario::of_seed(seed, 8000).with_auto_join(), false);
        assert!(!matches!(run.outcome, Outcome::Failed(_)), "{}", run.story);
        whole += u32::from(run.outcome == Outcome::Passed);
    }
    assert!(whole >= 16, "{whole} of 20 runs have kept a majority of their disks");
}

#[test]
fn only_a_sick_member_hands_over_and_forwards() {
    for seed in 0..16 {
        passes(&Scenario::of_seed(seed, 12_000).with_sickness());
    }
}

#[test]
fn forks_end_in_one_cluster_and_lose_no_write() {
    for seed in 1..=20 {
        let run = run(&Scenario::of_seed(seed, 1).with_forks(), false);
        assert_eq!(run.outcome, Outcome::Passed, "{}", run.story);
    }
}

#[test]
fn damaged_members_repair_themselves() {
    for seed in 1..=20 {
        let scenario = Scenario::of_seed(seed, 8000).with_damage();
        let run = run(&scenario, false);
        // Two damaged members of three may both fail to start.
        let is_excused = scenario.overlaps && run.outcome == Outcome::NoQuorum;
        assert!(run.outcome == Outcome::Passed || is_excused, "seed {seed}: {}", run.story);
    }
}

#[test]
fn damage_without_a_donor_breaks_no_invariant() {
    for (seed, what) in [
        (10_033, "one of two voters votes without its database"),
        (10_109, "one of two voters has neither its database nor its snapshot file"),
        (10_159, "the only sound member needs the database of a damaged leader"),
        (10_202, "a flipped bit puts the buckets out of order before a forced start"),
        (10_349, "a member without a database needs a donor whose dispute waits for that member"),
        (940_000_192, "a peer is killed just after it has answered the probe"),
        (940_001_930, "two members like etcd differ from one with checksums"),
        (1_798_942_788_965_000_457, "a member stalls before it has applied the additions of its peers"),
        (20_270_106_117, "a donor in a dispute and its copy would outvote the member with checksums"),
        (950_004_658, "the answer of a peer arrives after the loss of its connection"),
        (
            1_000_043_271,
            "a stalled member needs the vote of one that would not return from the repair of its log",
        ),
    ] {
        let run = run(&Scenario::of_seed(seed, 12_000).with_damage(), false);
        assert!(!matches!(run.outcome, Outcome::Failed(_)), "{what}: {}", run.story);
    }
}

#[test]
fn a_database_without_checksums_and_with_a_wrong_term_stays_out() {
    let run = run(&Scenario::of_seed(910_003_385, 12_000).with_auto_join().with_damage(), false);
    assert!(!matches!(run.outcome, Outcome::Failed(_)), "{}", run.story);
}

#[test]
fn a_stalled_member_with_the_longest_log_is_elected_behind_a_change_of_members() {
    let run = run(&Scenario::of_seed(990_001_301, 12_000).with_auto_join().with_damage(), false);
    assert!(!matches!(run.outcome, Outcome::Failed(_)), "{}", run.story);
}

#[test]
fn a_stalled_member_with_the_longest_log_leads_behind_changes_of_learners() {
    let run = run(&Scenario::of_seed(1_000_163_304, 12_000).with_auto_join().with_damage(), false);
    assert!(!matches!(run.outcome, Outcome::Failed(_)), "{}", run.story);
}

#[test]
fn a_salvage_after_a_replay_keeps_the_last_entry() {
    let run = run(&Scenario::of_seed(993_000_897, 12_000).with_auto_join().with_damage(), false);
    assert!(!matches!(run.outcome, Outcome::Failed(_)), "{}", run.story);
}

/// Drawn scenarios rarely reach this state. Any change moves the seeds, so the test searches for one.
#[test]
fn a_laggard_votes_with_the_snapshot_of_a_damaged_leader() {
    let is_reached = (1..=200).any(|seed| {
        let scenario = Scenario {
            seed,
            members: 3,
            auto_join: false,
            overlaps: true,
            faults: vec![Fault::Partition, Fault::PowerCut],
            intervention_us: 1_000_000,
            damage_us: Some(1_000_000),
            snapshot_count: 5,
            catch_up_entries: 0,
            quota_bytes: None,
            ..Scenario::of_seed(1, 12_000).with_damage()
        };
        let run = run(&scenario, true);
        assert!(!matches!(run.outcome, Outcome::Failed(_)), "seed {seed}: {}", run.story);
        run.records.iter().any(|record| record.what.to_string().contains("damaged snapshot"))
    });
    assert!(is_reached);
}

#[test]
fn a_leader_that_stops_hands_over() {
    let faults = vec![Fault::Stop];
    let scenario =
        Scenario { members: 3, faults, intervention_us: 1_000_000, ..Scenario::of_seed(1, 12_000) };
    let is_reached = (1..=20).any(|seed| {
        let run = run(&Scenario { seed, ..scenario.clone() }, true);
        assert_eq!(run.outcome, Outcome::Passed, "seed {seed}: {}", run.story);
        run.records.iter().any(|record| record.what.to_string().contains("it leads after the stop"))
    });
    assert!(is_reached);
}

#[test]
fn former_failures_do_not_return() {
    for (seed, what) in REGRESSIONS {
        let run = run(&Scenario::of_seed(seed, 12_000), false);
        assert!(!matches!(run.outcome, Outcome::Failed(_)), "once found as: {what}; now: {}", run.story);
    }
}

#[test]
fn leaving_out_an_intervention_leaves_the_others_as_they_were() {
    let faults = vec![Fault::Kill, Fault::Pause];
    let scenario = Scenario { faults, intervention_us: 300_000, ..Scenario::of_seed(6, 3000) };
    let without = Scenario { skipped: vec![1, 2], ..scenario.clone() };
    assert_ne!(passes(&scenario), passes(&without));
}

/// Runs the simulator. Returns its exit code, standard output and standard error.
fn program(arguments: &[&str]) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_stanchion-sim")).args(arguments).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn the_program_runs_seeds_replay_files_and_pictures_and_says_what_is_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (file, picture) = (path("seed.json"), path("run.html"));
    let (code, out, _) = program(&["run", "--seed", "7", "--steps", "500"]);
    let trace = out.lines().last().unwrap().to_owned();
    assert!(code == Some(0) && trace.starts_with("trace ") && trace.len() == "trace ".len() + 16, "{out}");
    replay::write(file.as_ref(), &Scenario::of_seed(7, 500)).unwrap();
    let (code, out, _) = program(&["run", "--replay", &file, "--timeline", &picture]);
    assert_eq!((code, out.lines().last()), (Some(0), Some(trace.as_str())));
    assert!(std::fs::read_to_string(picture).unwrap().contains("<svg"));
    let (code, out, _) = program(&["soak", "--seed", "7", "--seeds", "2", "--steps", "500"]);
    assert_eq!((code, out.lines().last()), (Some(0), Some("seeds: 2 run, 0 failed")));
    assert!(out.contains("\nno quorum: 0 of 2 seeds\n"), "{out}");
    std::fs::write(&file, "{").unwrap();
    for (arguments, reason) in [
        (&["run", "--replay", file.as_str()][..], "line 1"),
        (&["run", "--replay", "/nonexistent"], "No such file"),
        (&["run", "--colour"], "unknown option"),
        (&["run", "--members", "9"], "1 to 7 founding members, not 9"),
        (&["dance"], "unknown command"),
    ] {
        let (code, _, errors) = program(arguments);
        assert!(code == Some(2) && errors.contains(reason), "{arguments:?}: {code:?} {errors}");
    }
}

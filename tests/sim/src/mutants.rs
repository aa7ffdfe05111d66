//! Registry of the mutants (deliberate bugs) of all crates, with the seeds that are known to detect them.
//!
//! `tests/sim/MUTANTS.md` documents the mutants and is also the table that this module parses. The command
//! `mutants` writes it.

use std::fmt::{Debug, Write as _};

use crate::mutant;
use crate::run::run;
use crate::scenario::{Fault, SEPARATE_FAULTS, STEPS, Scenario};
use crate::world::Outcome;

/// Contents of the list at build time.
const LIST: &str = include_str!("../MUTANTS.md");

/// A mutant that can be enabled for the current thread.
pub struct Mistake {
    /// Crate and variant, such as `raft::QuorumOffByOne`.
    pub name: String,
    switch: Box<dyn Fn(bool)>,
}

/// Record of a detected mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caught {
    /// Name of the mutant.
    pub name: String,
    /// First tested seed that detected it.
    pub seed: u64,
    /// Duration of the search in tenths of a second.
    pub tenths: u64,
    /// Message of the checker, on one line.
    pub what: String,
}

/// First seed for which [`scenario`] generates frequent leader changes.
pub const STORMS: u64 = 1_000_000;

const JOINT: &str = "needs a joint configuration, which members of this cluster never propose";
const WHOLE_REST: &str =
    "an append carries all that the leader has behind the place named in it, unless that is more than 1 MiB";
const RARE_DAMAGE: &str = "needs damage at one of few places, before another check finds it";

/// Mutants that runs cannot trigger, or only rarely, with the reason. Tests in their own crates detect them; `raft` uses
/// random schedules.
const OUT_OF_REACH: [(&str, &str); 14] = [
    ("mvcc::ScanNotChecked", RARE_DAMAGE),
    ("mvcc::RecordsNotChecked", RARE_DAMAGE),
    ("mvcc::SealNotChecked", RARE_DAMAGE),
    ("mvcc::NewRowsNotChecked", RARE_DAMAGE),
    ("mvcc::CopyNotChecked", "the receiver checks the copy too"),
    ("wal::SalvageDropsEntries", RARE_DAMAGE),
    ("raft::CommitIgnoresOutgoing", JOINT),
    ("raft::VoteIgnoresOutgoing", JOINT),
    ("raft::SnapshotForgetsOutgoing", JOINT),
    ("raft::AutoLeaveNever", JOINT),
    ("raft::AckWholeLog", WHOLE_REST),
    ("raft::CommitBeyondMatch", WHOLE_REST),
    ("raft::OldSnapshotInstalled", "a database comes once, as by a POST, and late ones are of older terms"),
    (
        "replica::AppliedAgain",
        "what is in a database was durable in the log before, so raft goes on behind it",
    ),
];

/// The rules of repairs, each with a mutant that breaks it and a part of the checker's message. No other message counts for
/// these mutants, so each of these checks is known to work.
const RULES: [(&str, &str, &str); 6] = [
    ("No automatic step costs the quorum", "replica::LeavesWithoutSpareVoter", "loses its quorum"),
    ("A vote never destroys data", "replica::OutvotedIsReplaced", "gives up its database after a vote"),
    ("A vote never overrules checksums", "replica::VoteOverrulesChecksums", "although its data is right"),
    ("Members compare their whole state", "replica::OnlyKeysCompared", "the majority has other data"),
    ("A member shows what it knows", "replica::DivergenceIgnored", "the majority has other data"),
    ("There is always a way out", "replica::ForcedWaitsForPeers", "is no way out"),
];

/// Returns all mutants that a run can trigger.
#[must_use]
pub fn all() -> Vec<Mistake> {
    let mut all = declared();
    all.retain(|mistake| !OUT_OF_REACH.iter().any(|(name, _)| *name == mistake.name));
    all
}

fn declared() -> Vec<Mistake> {
    [
        of("sim", mutant::Mutant::ALL, mutant::set),
        of("raft", stanchion_raft::mutant::Mutant::ALL, stanchion_raft::mutant::set),
        of("wal", stanchion_wal::mutant::Mutant::ALL, stanchion_wal::mutant::set),
        of("bolt", stanchion_bolt::mutant::Mutant::ALL, stanchion_bolt::mutant::set),
        of("mvcc", stanchion_mvcc::mutant::Mutant::ALL, stanchion_mvcc::mutant::set),
        of("lease", stanchion_lease::mutant::Mutant::ALL, stanchion_lease::mutant::set),
        of("watch", stanchion_watch::mutant::Mutant::ALL, stanchion_watch::mutant::set),
        of("replica", stanchion_replica::mutant::Mutant::ALL, stanchion_replica::mutant::set),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn of<M: Debug + Copy + 'static>(of: &str, all: &[M], set: fn(Option<M>)) -> Vec<Mistake> {
    let one = |mistake: &M| {
        let mistake = *mistake;
        Mistake { name: format!("{of}::{mistake:?}"), switch: Box::new(move |on| set(on.then_some(mistake))) }
    };
    all.iter().map(one).collect()
}

impl Mistake {
    /// Runs a scenario with this mutant and returns the violation. Returns `None` if no check fails, or if
    /// the scenario also fails without the mutant. The mutant of a rule of repairs must fail the check of that rule.
    #[must_use]
    pub fn found_by(&self, scenario: &Scenario) -> Option<String> {
        (self.switch)(true);
        let outcome = run(scenario, false).outcome;
        (self.switch)(false);
        let expected =
            RULES.iter().find(|(_, name, _)| *name == self.name).map_or("", |(.., message)| message);
        match outcome {
            Outcome::Failed(what)
                if what.contains(expected) && !matches!(run(scenario, false).outcome, Outcome::Failed(_)) =>
            {
                Some(what)
            }
            _ => None,
        }
    }
}

/// Returns the scenario that a seed uses to search for mutants. Bit flips are off, because they excuse
/// members that fail to start.
///
/// The range of the seed selects the kind of scenario:
///
/// - from [`STORMS`]: frequent leader changes with many operations, late messages and slow disks, because
///   election bugs need several rare events at once;
/// - from `2 * STORMS`: the same with continual membership changes and power cuts;
/// - from `3 * STORMS`: ordinary scenarios with users and permissions, which other seeds do not have;
/// - from `4 * STORMS`: many leases, and leaders that are replaced while they run;
/// - from `5 * STORMS`: membership changes that power cuts tear, with voters that behave like etcd;
/// - from `6 * STORMS`: frequent renewals at confirmed leaders. With other seeds, each renewal takes the read barrier;
/// - from `7 * STORMS`: frequent damage of files, without `--auto-join`;
/// - from `8 * STORMS`: wrong data that no checksum reveals;
/// - from `9 * STORMS`: ordinary scenarios with `--auto-join`.
#[must_use]
pub fn scenario(seed: u64) -> Scenario {
    let mut scenario = Scenario::of_seed(seed, STEPS);
    scenario.faults.retain(|fault| *fault != Fault::BitFlip && !SEPARATE_FAULTS.contains(fault));
    scenario.confirmations = seed / STORMS == 6;
    scenario.users = if seed / STORMS == 3 { 4 } else { 0 };
    if (STORMS..3 * STORMS).contains(&seed) {
        use Fault::{Clock, Delay, Kill, Loss, Partition, Pause, SlowDisk, Transfer};
        for fault in [Clock, Delay, Kill, Loss, Partition, Pause, SlowDisk, Transfer] {
            // Three of four of these faults are on, plus those that the seed draws anyway.
            if seed >> (fault as u64 % 8) & 3 != 0 && !scenario.has(fault) {
                scenario.faults.push(fault);
            }
        }
        scenario.members = scenario.members.clamp(3, 5);
        (scenario.election_ticks, scenario.clients) = (3, 6);
        scenario.intervention_us = scenario.intervention_us.min(300_000);
        scenario.think_us = scenario.think_us.min(20_000);
        (scenario.late, scenario.delay_us) = (scenario.late.max(0.1), scenario.delay_us.max(200_000));
    }
    if (2 * STORMS..3 * STORMS).contains(&seed) {
        for fault in [Fault::Membership, Fault::PowerCut] {
            if !scenario.has(fault) {
                scenario.faults.push(fault);
            }
        }
        // Restarts replay many entries, in clusters that started small.
        (scenario.members, scenario.commit_us) = (1 + (seed % 3) as usize, 2_000_000);
        scenario.intervention_us = 100_000;
    }
    if [4, 6].contains(&(seed / STORMS)) {
        use Fault::{Etcd, Kill, Loss, Pause, Refusal, SlowDisk, Transfer};
        let kinds: [&[Fault]; 4] =
            [&[Refusal, Etcd], &[Pause, Transfer], &[SlowDisk, Kill, Transfer], &[Refusal, Loss]];
        scenario.faults = kinds[(seed % 4) as usize].to_vec();
        (scenario.members, scenario.election_ticks, scenario.pre_vote) = (3, 10, true);
        (scenario.clients, scenario.lease_share, scenario.think_us) = (4, 90, 400_000);
        (scenario.watchers, scenario.electors, scenario.observers) = (0, 0, 0);
        (scenario.commit_us, scenario.checkpoint_ms) = (2_000_000, Some(5_000));
        scenario.intervention_us = if scenario.has(SlowDisk) { 1_000_000 } else { 3_000_000 };
    }
    if seed / STORMS == 6 {
        scenario.think_us = 100_000;
    }
    if seed / STORMS == 5 {
        scenario.faults = vec![Fault::Membership, Fault::TornChange, Fault::Etcd, Fault::Partition];
        (scenario.members, scenario.election_ticks, scenario.intervention_us) = (5, 3, 300_000);
        scenario.think_us = scenario.think_us.max(100_000);
    }
    match seed / STORMS {
        7 => Scenario { damage_us: Some(300_000), steps: STEPS / 2, ..scenario.with_damaged_files() },
        8 => Scenario { steps: STEPS / 2, ..scenario.with_wrong_data() },
        9 => scenario.with_auto_join(),
        _ => scenario,
    }
}

/// Returns the mutants that are known to be detected, with their seeds.
#[must_use]
pub fn known() -> Vec<Caught> {
    LIST.lines().filter_map(read_row).collect()
}

fn read_row(line: &str) -> Option<Caught> {
    let cells: Vec<&str> = line.strip_prefix('|')?.strip_suffix('|')?.splitn(4, '|').map(str::trim).collect();
    let [name, seed, seconds, what] = cells[..] else { return None };
    let (whole, tenth) = seconds.split_once('.')?;
    Some(Caught {
        name: name.trim_matches('`').to_owned(),
        seed: seed.parse().ok()?,
        tenths: whole.parse::<u64>().ok()? * 10 + tenth.parse::<u64>().ok()?,
        what: what.to_owned(),
    })
}

/// The part of `MUTANTS.md` before the first row of the table.
const HEAD: &str = r"# Mutation tests of the simulator

Each row is a deliberate bug (a mutant), the first tested seed that detects it, and the message of the checker. `seconds` is the
duration of the search on one core of a busy machine.

    cargo run --release -p stanchion-sim --features mutants -- mutants                                # test these seeds again
    cargo run --release -p stanchion-sim --features mutants -- mutants --all --write tests/sim/MUTANTS.md   # search again, write this file

If a listed seed no longer detects its mutant, the search continues in the range of that seed. `--damage` and `--auto-join` select
the mutants of one mode, and `--write` keeps the other rows.
`--seed` sets the first seed of a search. Its range selects the kind of scenario (`mutants::scenario`):

- from 1: random scenarios;
- from 1,000,000: frequent leader changes;
- from 2,000,000: also membership changes;
- from 3,000,000: users with permissions;
- from 4,000,000: leases, and leaders that are replaced while they run;
- from 5,000,000: membership changes that power cuts tear;
- from 6,000,000: renewals at leaders that their majority has confirmed;
- from 7,000,000: damaged files;
- from 8,000,000: wrong data that no checksum reveals;
- from 9,000,000: `--auto-join`.

| mistake | seed | seconds | what the checker said |
|---|---|---|---|
";

/// Formats the list as Markdown: detected mutants, and undetected ones with the number of tested seeds.
#[must_use]
pub fn page(caught: &[Caught], missed: &[(String, u64)]) -> String {
    let mut page = String::from(HEAD);
    for Caught { name, seed, tenths, what } in caught {
        let _ = writeln!(page, "| `{name}` | {seed} | {}.{} | {what} |", tenths / 10, tenths % 10);
    }
    if !missed.is_empty() {
        page.push_str("\nNot detected by the simulator; the random schedules of `raft` detect them:\n\n");
        for (name, seeds) in missed {
            let _ = writeln!(page, "- `{name}` in {seeds} seeds");
        }
    }
    page.push_str("\nThese mutants prove the rules of repairs. Each must fail the check of its rule:\n\n");
    for (rule, name, _) in RULES {
        let _ = writeln!(page, "- {rule}: `{name}`");
    }
    page.push_str("\nNot reachable by the simulator; tests in their own crates detect them:\n\n");
    for (name, why) in OUT_OF_REACH {
        let _ = writeln!(page, "- `{name}`: {why}");
    }
    page
}

/// Formats a checker message for one table cell: no line breaks, at most 160 characters.
#[must_use]
pub fn one_line(what: &str) -> String {
    what.chars().map(|c| if matches!(c, '|' | '\n') { '/' } else { c }).take(160).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_read_as_it_was_written_and_names_mistakes_that_exist() {
        let one = Caught { name: "a::B".to_owned(), seed: 7, tenths: 123, what: "x is y".to_owned() };
        let page = page(std::slice::from_ref(&one), &[("a::C".to_owned(), 10)]);
        assert_eq!(page.lines().filter_map(read_row).collect::<Vec<_>>(), [one]);
        let names: Vec<String> = declared().into_iter().map(|mistake| mistake.name).collect();
        for (name, _) in OUT_OF_REACH {
            assert!(names.iter().any(|declared| declared == name), "{name} is no mistake of any crate");
        }
        let known = known();
        for (rule, name, message) in RULES {
            assert!(
                known.iter().any(|caught| caught.name == name && caught.what.contains(message)),
                "{rule}"
            );
        }
        assert!(known.len() >= 40, "{} mistakes are known to be found", known.len());
        // A test of `raft` requires that its schedules detect all of its mutants.
        for Mistake { name, .. } in all().into_iter().filter(|mistake| !mistake.name.starts_with("raft::")) {
            assert!(known.iter().any(|caught| caught.name == name), "{name} has no seed in MUTANTS.md");
        }
        for caught in known {
            assert!(names.contains(&caught.name), "{} is no mistake of any crate", caught.name);
        }
    }
}

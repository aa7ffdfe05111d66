//! Shrinker for failures: removes steps, kinds of faults, clients and single interventions while the run
//! still fails in the same way.

use crate::run::run;
use crate::scenario::Scenario;
use crate::world::{Figures, Outcome};

/// Maximum number of runs per shrink.
const RUNS_MAX: usize = 300;

/// Function that runs a scenario. Returns the failure message and the statistics, or `None` if the run
/// passed.
type Failing<'a> = dyn Fn(&Scenario) -> Option<(String, Figures)> + 'a;

/// Returns a smaller scenario with the same failure, or the same scenario if there is none.
#[must_use]
pub fn shrink(scenario: &Scenario) -> Scenario {
    shrink_by(scenario, &|smaller| {
        let run = run(smaller, false);
        match run.outcome {
            Outcome::Failed(what) => Some((what, run.figures)),
            _ => None,
        }
    })
}

fn shrink_by(scenario: &Scenario, failing: &Failing<'_>) -> Scenario {
    let Some((what, figures)) = failing(scenario) else { return scenario.clone() };
    let mut shrinker = Shrinker { best: scenario.clone(), figures, kind: kind(&what), failing, runs: 0 };
    shrinker.fewer_steps();
    for fault in scenario.faults.clone() {
        shrinker.attempt(|smaller| smaller.faults.retain(|kept| *kept != fault));
    }
    shrinker.attempt(|smaller| (smaller.electors, smaller.observers) = (0, 0));
    shrinker.attempt(|smaller| smaller.users = 0);
    shrinker.attempt(|smaller| smaller.observers = 0);
    shrinker.attempt(|smaller| smaller.watchers = 0);
    shrinker.attempt(|smaller| smaller.clients = 1);
    shrinker.fewer_interventions();
    shrinker.fewer_steps();
    shrinker.best
}

/// Classifies a failure message: its plain words without numbers, names and values.
fn kind(what: &str) -> String {
    let word = |word: &&str| word.chars().all(|c| c.is_ascii_lowercase());
    let words = what.split_whitespace().map(|word| word.trim_matches([',', ':', '.']));
    words.filter(word).take(12).collect::<Vec<_>>().join(" ")
}

struct Shrinker<'a> {
    best: Scenario,
    /// Statistics of the run of `best`.
    figures: Figures,
    kind: String,
    failing: &'a Failing<'a>,
    runs: usize,
}

impl Shrinker<'_> {
    /// Tries a change and keeps it if the run still fails in the same way. Returns whether the change was
    /// kept.
    fn attempt(&mut self, change: impl FnOnce(&mut Scenario)) -> bool {
        let mut smaller = self.best.clone();
        change(&mut smaller);
        if smaller == self.best || self.runs >= RUNS_MAX || smaller.check().is_err() {
            return false;
        }
        self.runs += 1;
        match (self.failing)(&smaller) {
            Some((what, figures)) if kind(&what) == self.kind => {
                (self.best, self.figures) = (smaller, figures);
                true
            }
            _ => false,
        }
    }

    fn fewer_steps(&mut self) {
        let needed = self.figures.steps;
        self.attempt(|smaller| smaller.steps = smaller.steps.min(needed));
        for part in [2, 4, 8] {
            while self.attempt(|smaller| smaller.steps -= smaller.steps / part) {}
        }
    }

    /// Skips ranges of interventions, starting with half of them and halving the width each round.
    fn fewer_interventions(&mut self) {
        let made = self.figures.interventions;
        let mut width = made.div_ceil(2);
        while width > 0 {
            for first in (0..made).step_by(width as usize) {
                self.attempt(|smaller| {
                    let more = (first..made.min(first + width)).filter(|n| !smaller.skipped.contains(n));
                    let more: Vec<u64> = more.collect();
                    smaller.skipped.extend(more);
                    smaller.skipped.sort_unstable();
                });
            }
            width /= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Fault;

    #[test]
    fn shrinking_removes_what_the_same_failure_does_not_need() {
        let scenario = Scenario {
            faults: vec![Fault::Loss, Fault::Kill, Fault::Pause],
            clients: 5,
            watchers: 3,
            ..Scenario::of_seed(1, 12_000)
        };
        // The failure needs kills, intervention 5 and 700 steps. Runs below 600 steps fail for another
        // reason.
        let failing = |smaller: &Scenario| {
            let figures = Figures { steps: smaller.steps, interventions: 20, ..Figures::default() };
            match smaller {
                Scenario { steps: ..600, .. } => Some(("too short".to_owned(), figures)),
                smaller if !smaller.has(Fault::Kill) || smaller.skipped.contains(&5) => None,
                Scenario { steps: ..700, .. } => None,
                _ => Some((format!("broken at {}", smaller.steps), figures)),
            }
        };
        let smaller = shrink_by(&scenario, &failing);
        assert_eq!(smaller.faults, [Fault::Kill]);
        assert_eq!((smaller.clients, smaller.watchers), (1, 0));
        assert!((700..1000).contains(&smaller.steps), "{}", smaller.steps);
        assert_eq!(smaller.skipped, (0..20).filter(|n| *n != 5).collect::<Vec<_>>());
        assert_eq!(shrink_by(&scenario, &|_| None), scenario);
    }

    #[test]
    fn a_kind_of_failure_has_no_numbers_and_values() {
        assert_eq!(kind("member 5b03 applies 261 right after 258"), "member applies right after");
        assert_eq!(kind("member ab1 applies 7 right after 5"), kind("member 99 applies 1 right after 0"));
    }
}

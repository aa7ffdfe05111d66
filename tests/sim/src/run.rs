//! Runs one scenario from start to end and catches panics of members.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::report;
use crate::scenario::Scenario;
use crate::trace::Record;
use crate::world::{Figures, Outcome, World};

/// Result of a run.
#[derive(Clone, Debug)]
pub struct Run {
    /// Outcome of the run.
    pub outcome: Outcome,
    /// Hash of all events.
    pub hash: u64,
    /// Statistics of the run.
    pub figures: Figures,
    /// Failure report; empty if the run passed.
    pub story: String,
    /// All events, if `run` was called with `whole`.
    pub records: Vec<Record>,
    /// Member ID of each slot.
    pub member_ids: Vec<u64>,
}

/// Runs a scenario. `whole` keeps all events instead of the last few of each member.
#[must_use]
pub fn run(scenario: &Scenario, whole: bool) -> Run {
    let mut world = World::new(scenario.clone(), whole);
    let outcome = catch_unwind(AssertUnwindSafe(|| world.run())).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Outcome::Failed(format!("panic: {}", text.unwrap_or_default()))
    });
    let story = match &outcome {
        Outcome::Failed(what) => report::failure_of(scenario, &world, what),
        _ => String::new(),
    };
    Run {
        outcome,
        hash: world.trace.hash(),
        figures: world.figures(),
        story,
        records: world.trace.whole().to_vec(),
        member_ids: world.member_ids(),
    }
}

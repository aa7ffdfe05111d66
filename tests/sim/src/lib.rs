#![doc = include_str!("../README.md")]
//!
//! # Inside
//!
//! - `random`, `scenario`: the scenario that a seed generates.
//! - `world`: the simulated cluster and its event loop.
//! - `check`: the invariants.
//! - `trace`: the events of a run.
//! - `run`: one seed from start to end.
//! - `report`: failure reports; `shrink`: reduction of failures; `replay`: scenarios in files; `timeline`:
//!   runs as HTML.
//! - `mutant`: deliberate bugs of this crate; `mutants`: those of all crates, with the seeds that detect
//!   them.
//!
//! The crate uses no threads, wall clocks or real files, except for its command line.
//!
//! # Design
//!
//! - Members run the same `replica::member` as the server. The seed selects the paths that only some loads use, such as
//!   entries that the log writer applies.
//! - `world` is a queue of events in simulated time. `world/steps` divides the work of a member's threads into steps,
//!   between which a crash can happen.
//! - `check/ledger` records each committed entry with the result that an independent model predicts. All members must
//!   agree. The log orders all writes, so the linearizability check only compares times.
//! - Each fault draws from its own random stream. `shrink` can therefore leave out single faults without changing the
//!   others.
//! - Permanent faults, such as a lost disk, affect one voter at a time, and only while the others are a majority. Runs with
//!   `--auto-join` (`world/machines`, `world/rounds`) lose several disks at once.

pub mod check;
pub mod mutant;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod random;
pub mod replay;
pub mod report;
pub mod run;
pub mod scenario;
pub mod shrink;
pub mod timeline;
pub mod trace;
pub mod world;

pub use scenario::{Fault, Scenario, ScenarioError};
pub use world::{Figures, Outcome, World};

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

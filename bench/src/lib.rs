//! Load generator for etcd v3 endpoints (`load`), comparison of servers (`compare`), and measurement of large databases
//! (`sizes`).
//!
//! The engine (arrivals, clients, histograms, report) is independent of the workloads. The crate does not
//! depend on Stanchion's server.

mod address;
mod arrival;
mod busy;
mod cluster;
pub mod compare;
mod connection;
mod echo;
mod engine;
mod error;
mod keys;
pub mod load;
mod page_cache;
mod pause;
mod proc;
mod record;
mod report;
pub mod sizes;
mod sync_file;
mod workloads;

pub use error::Failure;
pub use report::{Ceiling, KindReport, Report, ServerReport};

//! Integration tests of the public interface.
//!
//! Miri cannot map files, so there the tests use simulated disks and small numbers.

mod any_order;
mod crash;
mod cursors;
mod errors;
mod large_values;
mod model;
mod ops;
#[path = "../../../libs/disk/tests/it/seeds.rs"]
mod seeds;
mod shrink;
mod threads;

use std::path::PathBuf;
use std::sync::Arc;

use stanchion_disk::{Disk, RealDisk, SimDisk};

/// Configuration for a property test. Miri runs only one case, because each takes seconds.
fn cases(number: u32) -> proptest::test_runner::Config {
    proptest::test_runner::Config::with_cases(if cfg!(miri) { 1 } else { number })
}

/// Returns a disk and a path for a database, with the temporary directory if it is a real disk.
fn place() -> (Option<tempfile::TempDir>, Arc<dyn Disk>, PathBuf) {
    if cfg!(miri) {
        return (None, Arc::new(SimDisk::new(1)), "db".into());
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    (Some(dir), Arc::new(RealDisk), path)
}

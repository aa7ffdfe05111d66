//! Runs the programs for common tasks against a cluster with faults: members are killed, connections are cut, and
//! programs are paused for longer than their lease.
//!
//! The tests of the programs in Go and Python need `tests/conformance/setup`:
//!
//!     cargo test --workspace --test faults -- --ignored _in_
//!
//! The figures of `docs/recipes.md` are measured with optimized programs:
//!
//!     cargo build --profile dist
//!     cargo test --profile dist -p stanchion-examples --test faults -- --ignored --nocapture figures

mod cluster;
mod exclusion;
mod figures;
mod leases;
mod lists;
mod program;

use std::time::{Duration, Instant};

/// Timeout for conditions that must become true. Only failing tests reach it.
const SOON: Duration = Duration::from_secs(120);
/// Lease duration of all programs.
const TTL: Duration = Duration::from_secs(5);

/// Repeats `check` until it returns a value.
async fn eventually<T>(mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + SOON;
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(Instant::now() < deadline, "the expected state was not reached");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

//! Runs the programs for common tasks against a cluster with faults: members are killed, connections are cut, and
//! programs are paused for longer than their lease.
//!
//! The tests of the programs in Go and Python need `tests/conformance/setup`:
//!
//!     cargo test --workspace --test faults -- --ignored _in_
//!
//! `README.md` has the commands that measure its figures.

mod exclusion;
mod figures;
mod leases;
mod lists;
mod program;

use std::time::{Duration, Instant};

use stanchion_server::TestCluster;

/// Timeout for conditions that must become true. Only failing tests reach it.
const SOON: Duration = Duration::from_secs(120);
/// Lease duration of all programs.
const TTL: Duration = Duration::from_secs(5);

/// Starts a cluster with a long election timeout, because processes can stall on a busy machine. It then grants leases of at least
/// [`TTL`].
async fn start_cluster() -> TestCluster {
    TestCluster::start_with(|member| member.election_timeout(Duration::from_secs(3))).await.unwrap()
}

/// Kills the leader, and starts it again when the others have a new one.
async fn replace_leader(cluster: &mut TestCluster) {
    let former = cluster.leader().await.unwrap();
    cluster.kill(former).await.unwrap();
    cluster.leader().await.unwrap();
    cluster.restart(former).await.unwrap();
}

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

//! Tests of the standby with a simulated cluster, an archive that fails, and power cuts.

#[path = "../../../backup/tests/it/cluster.rs"]
#[allow(dead_code, reason = "the tests of the archive use the rest")]
mod cluster;
mod follow;
mod histories;
#[path = "../../../backup/tests/it/target.rs"]
mod target;
mod world;

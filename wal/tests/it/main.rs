//! Integration tests of the log through its public interface, on real and simulated disks.

mod any_order;
mod bad_input;
mod committer;
mod crash;
mod damage;
mod directories;
mod edits;
mod failed_writes;
mod journal;
mod random;
mod roundtrip;
mod salvage;
#[path = "../../../libs/disk/tests/it/seeds.rs"]
mod seeds;
mod stale;

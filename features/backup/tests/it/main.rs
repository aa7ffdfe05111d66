//! Tests of the archive with a simulated cluster.

mod archive;
mod cluster;
mod lineage;
mod size;
mod target;
mod times;
mod upkeep;

//! Tests of the archive with a simulated cluster.

mod archive;
mod cluster;
mod target;

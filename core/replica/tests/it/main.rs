//! Tests of whole members without threads. Log and store are real; the network is a list, and the time a
//! number.

mod catching_up;
mod cluster;
mod force;
mod hanging_disk;
mod lost_files;
mod scenarios;
mod snapshots;
mod tick_advance;

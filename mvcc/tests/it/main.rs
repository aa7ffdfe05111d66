//! Integration tests of the store: model-based tests, single rules, restarts and crashes.

mod any_order;
mod bad_files;
mod beside;
mod checkpoint;
mod checksums;
mod crash;
mod damaged_rows;
mod full_disk;
mod model;
mod range_cache;
mod requests;
mod rules;
#[path = "../../../libs/disk/tests/it/seeds.rs"]
mod seeds;
mod shrink;
mod store_model;
mod world;

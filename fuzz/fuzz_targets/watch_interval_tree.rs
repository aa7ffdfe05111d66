//! Runs the target `watch_interval_tree` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("watch_interval_tree", input));

//! Runs the target `wal_faults` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("wal_faults", input));

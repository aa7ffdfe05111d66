//! Runs the target `mvcc_restore` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("mvcc_restore", input));

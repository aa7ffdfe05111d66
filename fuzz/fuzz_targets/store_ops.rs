//! Runs the target `store_ops` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("store_ops", input));

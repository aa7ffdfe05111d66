//! Runs the target `replica_descriptor` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("replica_descriptor", input));

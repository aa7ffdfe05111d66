//! Runs the target `v2_requests` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("v2_requests", input));

//! Runs the target `observe_traceparent` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("observe_traceparent", input));

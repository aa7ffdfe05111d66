//! Runs the target `raftlog_faults` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("raftlog_faults", input));

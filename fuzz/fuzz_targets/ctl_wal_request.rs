//! Runs the target `ctl_wal_request` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("ctl_wal_request", input));

//! Runs the target `tls_certificate` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("tls_certificate", input));

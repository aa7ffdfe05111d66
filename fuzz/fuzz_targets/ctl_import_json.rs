//! Runs the target `ctl_import_json` with libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| stanchion_fuzz::run("ctl_import_json", input));

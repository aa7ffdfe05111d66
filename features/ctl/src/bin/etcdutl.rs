//! The `etcdutl` program: tools for the files of a stopped member. `stanchion util` has the same commands.

use std::ffi::OsString;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    stanchion_ctl::run_util("etcdutl", &args)
}
